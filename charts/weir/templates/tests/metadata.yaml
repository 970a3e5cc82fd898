{{- if .Values.cluster.create }}
# `helm test` requests the cluster metadata. It fails if no broker responds, or if its token is refused.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: weir-test
    app.kubernetes.io/instance: {{ .Release.Name }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  {{- include "weir.client" . | nindent 2 }}
      image: {{ include "weir.image" . }}
      command: [/usr/local/bin/weir, cluster, status]
{{- end }}
