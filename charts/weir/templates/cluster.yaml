{{- if .Values.cluster.create }}
{{- include "weir.checkCluster" . }}
{{- /* Helm would adopt it, and the new operator would then complete its deletion. */}}
{{- if and .Release.IsInstall (.Capabilities.APIVersions.Has "weir.dev/v1alpha1/StreamCluster") }}
{{- if ((lookup "weir.dev/v1alpha1" "StreamCluster" .Release.Namespace "default").metadata).deletionTimestamp }}
{{- fail (printf "the StreamCluster default is still being deleted. To finish that, which keeps the volume claims that have no ownerReferences, run: kubectl -n %s patch streamcluster default --type=merge -p '{\"metadata\":{\"finalizers\":null}}'" .Release.Namespace) }}
{{- end }}
{{- end }}
apiVersion: weir.dev/v1alpha1
kind: StreamCluster
metadata:
  name: default
  namespace: {{ .Release.Namespace }}
  {{- include "weir.metadata" (dict "root" $) | nindent 2 }}
spec: {{- include "weir.spec" . | nindent 2 }}
{{- end }}
