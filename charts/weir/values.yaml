# Values of the chart; the most frequently changed ones are first. values.schema.json validates them.

# The cluster `default` in the release's namespace. Create others with `kubectl apply` of a StreamCluster.
cluster:
  create: true
  # null leaves the number to `kubectl scale` and autoscalers. It is three at first, and no upgrade of the release changes it.
  # With a number, the release owns the field, and Helm 4 refuses an upgrade after `kubectl scale`.
  # The upgrade that changes a number to null sets it to three. To keep more brokers, set spec.paused of the StreamCluster until you have scaled it.
  brokers: null
  storage:
    size: 10Gi
    # Empty: the default storage class.
    className: ""
  # Namespaces whose Topics may use the cluster, besides its own; "*" for all.
  allowedNamespaces: ["*"]
  # Whether volumes are kept when the StreamCluster is deleted: Retain or Delete.
  deletionPolicy: Retain
  # How an upgrade is finalized, after which brokers cannot return to the previous version: auto (by the operator) or manual. Empty: auto.
  finalizeUpgrade: ""
  # How long the cluster must be healthy before the operator finalizes an upgrade, from 0s to 30d. Empty: 1h.
  finalizeAfter: ""
  # Clients that may connect to the brokers: {enabled: false} for no NetworkPolicy, {from: [...]} for these clients only. Empty: all clients.
  # `helm test` is one of the clients: its pod has the label app.kubernetes.io/name: weir-test.
  networkPolicy: {}
  # Empty: requests of 250m and 512Mi, and a memory limit of 2Gi.
  resources: {}
  nodeSelector: {}
  tolerations: []

image:
  repository: weir
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# Secrets for a private registry, [{name: ...}], in the release's namespace: for the operator, its Jobs, and the default cluster.
pullSecrets: []
# Whether the platform chooses the users that pods run as, as OpenShift does. auto detects it.
openshift: auto

operator:
  # With two replicas, the second one takes over within seconds.
  replicas: 2
  logLevel: info
  resources:
    requests: {cpu: 50m, memory: 48Mi}
    limits: {memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  # The Kubernetes cluster's DNS domain.
  domain: cluster.local

monitoring:
  # PodMonitors for the brokers and the operator (needs the Prometheus operator).
  podMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # Alerts (needs the Prometheus operator).
  rules:
    enabled: false
    labels: {}
    # Address of your copy of docs/runbook.md, https://...; alerts link to its sections. Empty: alerts have no link.
    runbookUrl: ""
  # Grafana dashboards as ConfigMaps with the label grafana_dashboard: "1".
  dashboards:
    enabled: false
    labels: {}
