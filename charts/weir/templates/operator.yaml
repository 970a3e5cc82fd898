apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "weir.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weir.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "weir.labels" . | nindent 8 }}
    spec:
      serviceAccountName: {{ include "weir.operator" . }}
      enableServiceLinks: false
      {{- with .Values.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- if not (include "weir.arbitraryUser" .) }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "weir.selector" . | nindent 14 }}
      containers:
        - name: operator
          image: {{ include "weir.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/weir-operator]
          env:
            - name: WEIR_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: WEIR_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: WEIR_SERVICE_ACCOUNT
              value: {{ include "weir.operator" . }}
            - name: WEIR_BROKER_IMAGE
              value: {{ include "weir.image" . }}
            - name: WEIR_BROKER_IMAGE_PULL_POLICY
              value: {{ .Values.image.pullPolicy }}
            - name: WEIR_DOMAIN
              value: {{ .Values.operator.domain }}
            - name: WEIR_OPENSHIFT
              value: {{ .Values.openshift | quote }}
            - name: WEIR_LOG
              value: {{ .Values.operator.logLevel }}
          ports:
            - {name: metrics, containerPort: 9464}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
          resources: {{- toYaml .Values.operator.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
