# Values of the chart; the most frequently changed ones are first. values.schema.json validates them.
# The book's reference is generated from this file: keep each value on one line, below its comment.

# The cluster `default` in the release's namespace. Create others with `kubectl apply` of a StreamCluster.
cluster:
  # Create the StreamCluster `default` in the release's namespace.
  create: true
  # Number of brokers. With null, the cluster starts with three, and only `kubectl scale` and autoscalers change that.
  # With a number, the release owns the field, and Helm 4 refuses an upgrade after `kubectl scale`.
  # Changing a number to null resets the cluster to three brokers. To keep more, set spec.paused of the StreamCluster until you have scaled it again.
  brokers: null
  storage:
    # Size of each broker's volume.
    size: 10Gi
    # Storage class of the volumes. Empty: the default class.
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
  # CPU and memory of each broker. Empty: requests of 250m and 512Mi, and a memory limit of 2Gi.
  resources: {}
  # Labels that the node of a broker must have.
  nodeSelector: {}
  # Taints that brokers tolerate.
  tolerations: []

image:
  # Image of the operator and the brokers.
  repository: weir
  # Tag of the image. Empty: the chart's appVersion.
  tag: ""
  # Pull policy of the image.
  pullPolicy: IfNotPresent
# Secrets for a private registry, [{name: ...}], in the release's namespace: for the operator, its Jobs, and the default cluster.
pullSecrets: []
# Whether the platform chooses the users that pods run as, as OpenShift does. auto detects it.
openshift: auto

operator:
  # Replicas of the operator. With two, the second one takes over within seconds.
  replicas: 2
  # Log filter of the operator, such as info or debug.
  logLevel: info
  # CPU and memory of each replica.
  resources: {requests: {cpu: 50m, memory: 48Mi}, limits: {memory: 128Mi}}
  # Labels that the node of a replica must have.
  nodeSelector: {}
  # Taints that the operator tolerates.
  tolerations: []
  # The Kubernetes cluster's DNS domain.
  domain: cluster.local

monitoring:
  podMonitor:
    # Create PodMonitors for the brokers and the operator (needs the Prometheus operator).
    enabled: false
    # Time between two scrapes.
    interval: 15s
    # Additional labels of the PodMonitors.
    labels: {}
  rules:
    # Create alerts (needs the Prometheus operator).
    enabled: false
    # Additional labels of the PrometheusRule.
    labels: {}
    # Address of your copy of docs/runbook.md, https://...; alerts link to its sections. Empty: alerts have no link.
    runbookUrl: ""
  dashboards:
    # Create Grafana dashboards as ConfigMaps with the label grafana_dashboard: "1".
    enabled: false
    # Additional labels of the ConfigMaps.
    labels: {}
