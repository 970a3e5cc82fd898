{{- if .Values.cluster.create }}
# `helm test` requests the cluster metadata. It fails if no broker responds.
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
  automountServiceAccountToken: false
  {{- with .Values.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    {{- if not (include "weir.arbitraryUser" .) }}
    runAsUser: 65532
    {{- end }}
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: status
      image: {{ include "weir.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [/usr/local/bin/weir, cluster, status]
      env:
        - name: WEIR_SERVER
          value: default.{{ .Release.Namespace }}.svc:7420
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
{{- end }}
