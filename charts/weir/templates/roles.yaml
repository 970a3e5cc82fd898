{{- /* Extends the standard roles of Kubernetes, in which admin includes edit, and edit includes view. */ -}}
{{- $kinds := dict "view" "streamclusters, topics, subscriptions, accesspolicies, streamusers" "edit" "topics, subscriptions" "admin" "accesspolicies, streamusers" }}
{{- range $role, $resources := $kinds }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-{{ $role }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
rules:
  - apiGroups: [weir.dev]
    resources: [{{ $resources }}]
    verbs: [get, list, watch{{ if ne $role "view" }}, create, update, patch, delete, deletecollection{{ end }}]
{{- end }}
