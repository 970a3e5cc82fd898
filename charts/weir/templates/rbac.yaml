{{- /* What the operator may do in each namespace that it watches. */ -}}
{{- define "weir.watchRules" }}
  - apiGroups: [weir.dev]
    resources: [streamclusters, topics, subscriptions, exchanges, queuepolicies, accesspolicies, streamusers]
    verbs: [get, list, watch, patch]
  - apiGroups: [weir.dev]
    resources: [streamclusters/status, topics/status, subscriptions/status, exchanges/status, queuepolicies/status, accesspolicies/status, streamusers/status]
    verbs: [patch]
  - apiGroups: [weir.dev]
    resources: [streamclusters/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [services, serviceaccounts, pods]
    verbs: [get, list, watch]
  # the CA for clients is copied into each namespace that uses a cluster
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
{{- end }}

{{- /* Binds the `role` (a kind) with this `name` to the operator: in a `namespace`, or in all. */ -}}
{{- define "weir.binding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if not .namespace }}Cluster{{ end }}RoleBinding
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ quote . }}
  {{- end }}
  {{- include "weir.metadata" (dict "root" .root) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ .role }}
  name: {{ .name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "weir.operator" .root }}
    namespace: {{ .root.Release.Namespace }}
{{- end }}

apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "weir.operator" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "weir.metadata" (dict "root" $ "annotations" (.Values.serviceAccount).annotations) | nindent 2 }}
{{- if include "weir.createsRoles" . }}
{{- /* One operator looks after all namespaces: its cluster-wide names are fixed, so that a second release is refused. */}}
{{- with lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "weir-operator" }}
{{- $there := index (.metadata.annotations | default dict) "meta.helm.sh/release-namespace" | default "" }}
{{- if ne $there $.Release.Namespace }}
{{- fail (printf "Weir is installed in namespace %q already, and one operator looks after all namespaces: apply a StreamCluster there or here instead" $there) }}
{{- end }}
{{- end }}
{{- $watched := include "weir.watched" . | fromYamlArray }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-operator
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
rules:
  {{- if not $watched }}{{ include "weir.watchRules" . }}{{ end }}
  # the zones of brokers, and whether the node of a volume still exists
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get]
---
{{ include "weir.binding" (dict "root" $ "role" "ClusterRole" "name" "weir-operator") }}
{{- range $watched }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weir-operator-watch
  namespace: {{ quote . }}
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
rules: {{- include "weir.watchRules" $ }}
---
{{ include "weir.binding" (dict "root" $ "role" "Role" "name" "weir-operator-watch" "namespace" .) }}
{{- end }}
---
# Bound only in single namespaces. It includes the brokers' objects, because a pod can mount any Secret of its namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-operator-secrets
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
rules:
  # OpenShift lets only those change the owner of an object who may delete it
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [create, patch, delete]
  # why a pod or a volume is missing
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [create, patch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [create, patch, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates/status]
    verbs: [patch]
  - apiGroups: [cert-manager.io]
    resources: [issuers]
    verbs: [get]
{{- range prepend (.Values.secretNamespaces | default list) .Release.Namespace | uniq }}
---
{{ include "weir.binding" (dict "root" $ "role" "ClusterRole" "name" "weir-operator-secrets" "namespace" .) }}
{{- end }}
---
# The lease that says which replica leads.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "weir.operator" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
  # to end its own pods before it is uninstalled
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [{{ include "weir.operator" . }}]
    verbs: [get, patch]
  - apiGroups: [batch]
    resources: [jobs]
    resourceNames: [{{ include "weir.hookName" (dict "root" $ "name" "retire") }}]
    verbs: [get]
---
{{ include "weir.binding" (dict "root" $ "role" "Role" "name" (include "weir.operator" .) "namespace" .Release.Namespace) }}
{{- end }}
