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
    # Size of each broker's volume. A smaller one replaces the brokers one at a time.
    size: 10Gi
    # Storage class of the volumes. Empty: the default class. Another one replaces the brokers one at a time.
    className: ""
    # Rebuild a broker whose volume is on a node that no longer exists, such as {after: 30m}. Empty: never.
    replaceLostVolumes: {}
    # Labels and annotations of the volume claims, also of existing ones, such as {labels: {team: shop}}.
    metadata: {}
  # Stop all brokers, and keep their volumes and Services.
  hibernated: false
  # Continue after a majority is lost for good, such as {id: outage-1}. Acknowledged records may be lost. Remove it afterwards.
  acceptDataLoss: {}
  # Namespaces whose Topics may use the cluster, besides its own; "*" for all.
  allowedNamespaces: ["*"]
  # Further APIs on the gRPC port 7420: pubsub (Google Pub/Sub) and rocketmq (RocketMQ 5). Cannot be combined with security.listeners.
  apis: []
  # A listener for HTTP clients and browsers, with the security of the gRPC port. Cannot be combined with security.listeners.
  http:
    # Add a listener for HTTP clients and browsers.
    enabled: false
    # Port of the HTTP listener.
    port: 7423
    # Origins of the web pages that may use the HTTP listener, such as https://shop.example.org.
    origins: []
  # A listener for Kafka's clients, with the security of the gRPC port. With TLS it also accepts SCRAM. Cannot be combined with security.listeners.
  kafka:
    # Add a listener for Kafka clients.
    enabled: false
    # Port of the Kafka listener.
    port: 9092
  # A listener for RabbitMQ's clients and JMS (AMQP 0-9-1 and 1.0), with the security of the gRPC port. With TLS it also accepts the passwords of StreamUsers. Cannot be combined with security.listeners.
  amqp:
    # Add a listener for RabbitMQ's clients and JMS.
    enabled: false
    # Port of the AMQP listener.
    port: 5672
  # A listener for RabbitMQ's management API, with the security of the AMQP listener. Cannot be combined with security.listeners.
  management:
    # Add a listener for tools such as KEDA, Flower and rabbitmqadmin.
    enabled: false
    # Port of the management API.
    port: 15672
  # A listener for STOMP, with the security of the AMQP listener. Browsers use the path /ws of cluster.http instead. Cannot be combined with security.listeners.
  stomp:
    # Add a listener for STOMP clients.
    enabled: false
    # Port of the STOMP listener.
    port: 61613
  # A listener for ZeroMQ's sockets, which serves one topic and has no TLS. Cannot be combined with security.listeners, where you can declare several.
  zmtp:
    # Add a listener for ZeroMQ's sockets.
    enabled: false
    # Port of the ZMTP listener.
    port: 5555
    # The topic that it serves; required.
    topic: ""
    # Accept the passwords of StreamUsers without TLS; required unless security.mode is Off.
    allowPlaintextCredentials: false
  # Whether volumes are kept when the StreamCluster is deleted: Retain or Delete.
  deletionPolicy: Retain
  # How an upgrade is finalized, after which brokers cannot return to the previous version: auto (by the operator) or manual. Empty: auto.
  finalizeUpgrade: ""
  # How long the cluster must be healthy before the operator finalizes an upgrade, from 0s to 30d. Empty: 1h.
  finalizeAfter: ""
  # Moves of replicas between brokers. Empty: {paused: false, bytesPerSecond: 96Mi, replaceAfter: 30m}.
  balancing: {}
  # The bucket to which brokers continuously upload the cluster, such as {url: "s3://east/weir", secretName: bucket}. Empty: none.
  # Further fields: interval (10s), history (24h), demoted (false), and serviceAccountAnnotations for a pod identity.
  archive: {}
  # Follow or recover from an archive, such as {source: {url: "s3://west/weir", secretName: west}}; it needs `archive`. Empty: no standby.
  # Further fields: promote (final, exact, latest or a point's number), and replaces (the id of the cluster to fence).
  standby: {}
  # Limits of Subscriptions that set none, such as {backlogQuota: {bytes: 1Gi}, expireAfter: 30d}. Empty: no limits.
  subscriptionDefaults: {}
  # Clients that may connect to the brokers: {enabled: false} for no NetworkPolicy, {from: [...]} for these clients only. Empty: those in the release's namespace and in allowedNamespaces.
  # `helm test` is one of the clients: its pod has the label app.kubernetes.io/name: weir-test.
  networkPolicy: {}
  # Labels and annotations of the Services `client`, `brokers` and `admin`, such as {client: {labels: {team: shop}}}.
  services: {}
  # Timing of the brokers' `startup` and `liveness` probes, such as {startup: {failureThreshold: 900}}. A change rolls the pods.
  probes: {}
  # Most pods that a roll stops together, such as {maxUnavailable: 1}. Empty: a third of the brokers, or one with fewer than three zones.
  rollingUpdate: {}
  # With {maxUnavailable: 0}, a drain evicts no broker. Empty: one at a time, while all replicas are in sync.
  disruptionBudget: {}
  # CPU and memory of each broker. Empty: requests of 250m and 512Mi, and a memory limit of 2Gi.
  resources: {}
  # Labels that the node of a broker must have.
  nodeSelector: {}
  # Taints that brokers tolerate.
  tolerations: []
  # Any fields of the StreamCluster's spec, such as {placement: {whenUnsatisfiable: DoNotSchedule}}. They win over all other values: maps are merged, and lists are replaced.
  spec: {}

# Security of the cluster `default`. Its brokers and the operator use mutual TLS in every mode.
security:
  # Enforce: clients need TLS, a credential and a grant. Optional: all are served, and missing grants are logged. "Off": no TLS and no checks.
  # Empty: Enforce, except that a cluster from a version without security stays open until you set a mode, cluster.apis, or one of the further listeners of cluster.
  mode: ""
  # What ServiceAccounts may do in their own namespace without an AccessPolicy.
  sameNamespace: [Publish, Read, Consume]
  # Callers that may do everything, such as [{serviceAccount: weir/ops}].
  administrators: []
  # spec.listeners of the StreamCluster. They replace the listener of the mode, which accepts ServiceAccounts and client certificates.
  listeners: []
  # spec.tls of the StreamCluster: client certificates, and the lifetimes of serving certificates.
  tls: {}
  # spec.tokenIssuers of the StreamCluster: OpenID Connect providers and other Kubernetes clusters.
  tokenIssuers: []
  # spec.serviceAccountTokens of the StreamCluster, such as {outageGrace: 0s}.
  serviceAccountTokens: {}
  # spec.declare of the StreamCluster: none if only resources may declare topics and subscriptions. Empty: all.
  declare: ""
  # spec.quotas of the StreamCluster.
  quotas: {}
  # spec.push of the StreamCluster: further hosts to which Subscriptions may push.
  push: {}
  # spec.perAddress of the StreamCluster, such as {connectionsPerSecond: 0, sharePercent: 100} behind source NAT.
  perAddress: {}
  # spec.audit of the StreamCluster, such as {sessions: true}.
  audit: {}
# Existing namespaces, besides the release's, in which the operator may use Secrets and run brokers.
# A namespace needs this for StreamClusters, StreamUsers and secret push headers, but not for Topics and AccessPolicies.
secretNamespaces: []
# Existing namespaces, besides the release's and secretNamespaces, whose resources the operator serves. It then has Roles in these instead of rights in all. Empty: all.
watchNamespaces: []
# Refuse to delete a StreamCluster, or a Topic with deletionPolicy Delete, unless it has the annotation weir.dev/allow-deletion=true.
deletionProtection: false
# The same for a Subscription with deletionPolicy Delete, its default, whose backlog would be lost.
subscriptionDeletionProtection: false

global:
  # Registry of all images, also set by a parent chart; it takes precedence over image.registry.
  imageRegistry: ""
image:
  # Registry of the image, such as registry.example.com/team. It replaces a registry in image.repository.
  registry: ""
  # Image of the operator and the brokers.
  repository: weir
  # Tag of the image. Empty: the chart's appVersion.
  tag: ""
  # Digest of the image, sha256:...; it takes precedence over the tag.
  digest: ""
  # Pull policy of the image.
  pullPolicy: IfNotPresent
# Secrets for a private registry, [{name: ...}], in the release's namespace: for the operator, its Jobs, and the default cluster.
pullSecrets: []
# Whether the platform chooses the users that pods run as, as OpenShift does. auto detects it.
openshift: auto
# Whether a Job applies the resource definitions before an installation or upgrade. auto: if those in the cluster differ from the chart's.
upgradeDefinitions: auto
# Format of the logs of the operator and of the default cluster: text or json. A change rolls the brokers.
logFormat: text

# Labels of all objects of the chart, and of all pods. A change rolls the brokers.
commonLabels: {}
# Annotations of all objects of the chart, and of all pods. A change rolls the brokers.
commonAnnotations: {}
# Labels of all pods: the operator, the hooks, and the brokers of the default cluster.
podLabels: {}
# Annotations of all pods: the operator, the hooks, and the brokers of the default cluster.
podAnnotations: {}
serviceAccount:
  # Annotations of the operator's ServiceAccount.
  annotations: {}
rbac:
  # Create roles and their bindings. Without them, an administrator must give the chart's ServiceAccounts their permissions.
  create: true

# The operator. The pods of hooks and of `helm test` have its resources, and run on the same nodes.
operator:
  # Replicas of the operator. With two, the second one takes over within seconds.
  replicas: 2
  # Log filter of the operator, such as info or debug.
  logLevel: info
  # CPU and memory of each replica. The limit suffices for 10,000 AccessPolicies of ten rules.
  resources: {requests: {cpu: 50m, memory: 48Mi}, limits: {memory: 768Mi}}
  # Labels that the node of a replica must have.
  nodeSelector: {}
  # Taints that the operator tolerates.
  tolerations: []
  # Affinity of the operator's pods. Hooks have only its nodeAffinity.
  affinity: {}
  # Priority class of the operator and the hooks.
  priorityClassName: ""
  # How the replicas are spread; a constraint without a labelSelector selects them. Empty: over nodes, if possible.
  topologySpreadConstraints: []
  podDisruptionBudget:
    # Let the drain of nodes evict only one replica at a time.
    enabled: true
  # Further environment variables of the operator and its Jobs, such as [{name: HTTPS_PROXY, value: ...}].
  extraEnv: []
  # Further volumes of the operator and its Jobs.
  extraVolumes: []
  # Mounts of these volumes.
  extraVolumeMounts: []
  # The Kubernetes cluster's DNS domain.
  domain: cluster.local

# The web console of the cluster `default`. It runs on the operator's nodes.
console:
  # Run the console. Without hosts, only `kubectl port-forward deployment/RELEASE-console 7429` reaches it.
  enabled: false
  # Let the console publish, seek and redrive.
  allowChanges: false
  # Existing namespaces, besides the release's, whose topics, messages and subscriptions the console shows. Each gets an AccessPolicy.
  namespaces: []
  # Secret whose key `token` has the token that browsers need. Empty: a random token, which is in the pod's log.
  tokenSecret: ""
  # Hosts of your Ingress or route, such as [weir.example.org]. With hosts, the console gets a Service, and needs tokenSecret.
  hosts: []
  # Peers that the NetworkPolicy admits to that Service, such as the pods of your ingress controller. Empty: the pods of the release's namespace.
  from: []
  # CPU and memory of the console. Empty: those of the operator.
  resources: {}
  schemaRegistry:
    # URL of a schema registry with Confluent's API, with which the console decodes and publishes Protobuf and Avro.
    url: ""
    # Secret whose key `credentials` has USER:PASSWORD or a bearer token for the registry.
    credentialsSecret: ""
    # ConfigMap whose key `ca.crt` has the CA certificates of the registry. Empty: the public CAs.
    caConfigMap: ""
  schemas:
    # ConfigMap with .proto files, descriptor sets or .avsc files.
    configMap: ""
    # The file of that ConfigMap for each topic or pattern, such as [shop/orders=order.proto#Order].
    topics: []

monitoring:
  # Namespaces, besides the release's, from which the NetworkPolicy admits Prometheus to the brokers' metrics; "*" for all.
  namespaces: []
  # Serve the brokers' metrics only on port 9465, with TLS, to the readers and to administrators.
  authentication: false
  # Callers that may read the metrics if authentication is true, such as [{serviceAccount: monitoring/prometheus}].
  readers: []
  # Give the operator and the brokers of the default cluster the annotations prometheus.io/scrape, port and path, for a Prometheus without its operator. Cannot be combined with authentication.
  scrapeAnnotations: false
  podMonitor:
    # Create PodMonitors for the brokers and the operator (needs the Prometheus operator).
    enabled: false
    # Time between two scrapes.
    interval: 15s
    # Time limit of a scrape, at most the interval. Empty: that of Prometheus.
    scrapeTimeout: ""
    # Relabelings of the targets, applied after those of the chart.
    relabelings: []
    # Relabelings of the samples, such as [{action: drop, sourceLabels: [__name__], regex: weir_raft_term}].
    metricRelabelings: []
    # Scrape class of Prometheus that adds its credential; required with monitoring.authentication.
    scrapeClass: ""
    # Additional labels of the PodMonitors. kube-prometheus-stack needs {release: NAME}, with the name of its own release.
    labels: {}
  rules:
    # Create alerts (needs the Prometheus operator).
    enabled: false
    # Additional labels of the PrometheusRule. kube-prometheus-stack needs {release: NAME}, with the name of its own release.
    labels: {}
    # Address of your copy of docs/runbook.md, https://...; alerts link to its sections. Empty: alerts have no link.
    runbookUrl: ""
  dashboards:
    # Create Grafana dashboards as ConfigMaps.
    enabled: false
    # Label by which the sidecar of Grafana finds the ConfigMaps.
    label: grafana_dashboard
    # Value of that label.
    labelValue: "1"
    # Folder of the dashboards in Grafana. Empty: the default folder of the sidecar.
    folder: ""
    # Annotation in which the sidecar expects the folder.
    folderAnnotation: grafana_folder
    # Additional labels of the ConfigMaps.
    labels: {}

# A CronJob that writes a full backup of the cluster to a bucket or a volume. Its ServiceAccount weir-backup becomes an administrator.
backup:
  # Create the CronJob.
  enabled: false
  # When it runs. The alert WeirBackupTooOld expects a backup every day.
  schedule: "0 2 * * *"
  # Time after which a backup is ended as failed, because none starts while another runs. 0: no limit.
  deadlineSeconds: 82800
  # Where it writes, such as s3://backups/weir/. It may also begin with gs://, az://, or file:// for a path in extraVolumeMounts.
  # Under a key that ends with a slash, each backup is named after its time.
  target: ""
  # Full names or patterns of topics. Empty: all.
  topics: []
  # Leave out partitions without a leader, instead of failing. Such a backup counts as a success.
  skipUnavailable: false
  # Secret with variables such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY or AZURE_STORAGE_CONNECTION_STRING.
  secretName: ""
  # Further variables of its container.
  extraEnv: []
  # Further volumes of its pod, such as one with the file for AWS_CA_BUNDLE.
  extraVolumes: []
  # Their mounts in its container.
  extraVolumeMounts: []
  # Annotations of its ServiceAccount, such as eks.amazonaws.com/role-arn or azure.workload.identity/client-id.
  serviceAccountAnnotations: {}
  # Further labels of its pod, such as azure.workload.identity/use.
  podLabels: {}
  # Resources of its container. Empty: requests of 100m and 128Mi.
  resources: {}
