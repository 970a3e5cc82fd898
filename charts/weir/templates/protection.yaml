{{- $resources := list }}
{{- if .Values.deletionProtection }}{{ $resources = list "streamclusters" "topics" }}{{ end }}
{{- if .Values.subscriptionDeletionProtection }}{{ $resources = append $resources "subscriptions" }}{{ end }}
{{- if $resources }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: weir-deletion-protection
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [weir.dev]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [{{ join ", " $resources }}]
  validations:
    - expression: >-
        oldObject.kind == 'Topic' && oldObject.?spec.?deletionPolicy.orValue('Retain') != 'Delete'
        || oldObject.kind == 'Subscription' && oldObject.?spec.?deletionPolicy.orValue('Delete') != 'Delete'
        || oldObject.metadata.?annotations[?'weir.dev/allow-deletion'].orValue('') == 'true'
      messageExpression: >-
        oldObject.kind + ' ' + oldObject.metadata.name + ' is protected; to delete it, first annotate it with weir.dev/allow-deletion=true'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: weir-deletion-protection
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
spec:
  policyName: weir-deletion-protection
  validationActions: [Deny]
  {{- with include "weir.watched" . | fromYamlArray }}
  matchResources:
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }}}
  {{- end }}
{{- end }}
