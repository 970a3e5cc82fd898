---
# Generated from crds/src by `make generate`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: streamclusters.weir.dev
spec:
  group: weir.dev
  names:
    categories:
    - weir
    kind: StreamCluster
    plural: streamclusters
    shortNames:
    - wsc
    singular: streamcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.brokers
      name: Brokers
      type: integer
    - jsonPath: .status.readyBrokers
      name: Available
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.moves.running
      name: Moves
      type: integer
    - jsonPath: .status.archive.role
      name: Role
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Progressing")].reason
      name: Progress
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Archiving")].reason
      name: Archive
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Unhealthy")].reason
      name: Health
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A cluster of brokers that hold topics. Scale it with kubectl scale: replicas move to new brokers, and a broker is drained before its removal.'
        properties:
          spec:
            description: A cluster of brokers that hold topics.
            properties:
              acceptDataLoss:
                description: |-
                  Lets the brokers continue from the newest remaining copies after a majority is lost for good.
                  Acknowledged records may be lost. Set it during a hibernation, and remove it afterwards.
                nullable: true
                properties:
                  absentBrokers:
                    description: |-
                      Brokers whose pods cannot start, such as `default-broker-2`. The others do not wait for
                      them, and their data is never used again. Brokers with empty volumes need not be listed.
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 1000
                    type: array
                  id:
                    description: Names this loss, such as `outage-1`. Each id acts once.
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - id
                type: object
              allowedNamespaces:
                default: []
                description: |-
                  Other namespaces whose Topics and Subscriptions may use this cluster; `*` for all.
                  `authorization.sameNamespace` applies only in these and in the cluster's namespace.
                items:
                  type: string
                type: array
              archive:
                description: 'The bucket to which brokers continuously upload the cluster. Default: none.'
                nullable: true
                properties:
                  demoted:
                    description: |-
                      Refuse clients and write a final point, from which a standby takes over without loss. A
                      change needs no restart.
                    type: boolean
                  history:
                    description: |-
                      Time for which points, and so deleted records, remain; `10s` to `365d`, and at least three
                      intervals. Default: `24h`.
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use 10s to 365d
                      rule: '!self.matches(''^[0-9]{1,6}(ms|s|m|h)$'') || duration(self) >= duration(''10s'') && duration(self) <= duration(''8760h'')'
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                  interval:
                    description: 'Time between points, which is about what a lost cluster loses; `1s` to `1h`. Default: `10s`.'
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use 1s to 1h
                      rule: '!self.matches(''^[0-9]{1,6}(ms|s|m|h)$'') || duration(self) >= duration(''1s'') && duration(self) <= duration(''1h'')'
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                  secretName:
                    description: |-
                      Secret in the cluster's namespace whose keys become environment variables of the brokers,
                      such as `AWS_ACCESS_KEY_ID` and `AWS_ENDPOINT_URL`. A change of its contents rolls the pods,
                      so keep the old key valid until the roll has ended. Default: the identity of the pods.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  serviceAccountAnnotations:
                    additionalProperties:
                      type: string
                    description: |-
                      Annotations of the brokers' ServiceAccount `NAME-broker` that give the pods an identity, such
                      as `eks.amazonaws.com/role-arn`. A change rolls the pods.
                    type: object
                  url:
                    description: |-
                      `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. Each cluster needs its
                      own. `file:///PATH` needs a volume that all brokers share, mounted with `template`.
                    maxLength: 1024
                    type: string
                    x-kubernetes-validations:
                    - message: use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH; credentials belong in the Secret of secretName
                      rule: self.matches('^((s3|gs|az)://[A-Za-z0-9][-A-Za-z0-9._]*(/[^?]*)?|file:///[^?]*)$')
                required:
                - url
                type: object
              audit:
                default:
                  sessions: false
                description: Contents of the audit log.
                properties:
                  sessions:
                    default: false
                    description: Also record successful authentications.
                    type: boolean
                type: object
              authorization:
                default:
                  sameNamespace: []
                description: Whether grants are enforced, and grants that need no AccessPolicy.
                properties:
                  administrators:
                    description: Callers that may do everything.
                    items:
                      description: A caller or a set of callers. Set exactly one field.
                      maxProperties: 1
                      minProperties: 1
                      properties:
                        group:
                          description: The members of a group, such as `oidc:corp:sre` or `system:authenticated`.
                          maxLength: 500
                          minLength: 1
                          nullable: true
                          type: string
                        namespace:
                          description: All ServiceAccounts, StreamUsers and Subscriptions of a namespace.
                          maxLength: 63
                          nullable: true
                          pattern: ^[a-z0-9-]+$
                          type: string
                        principal:
                          description: Full name of a principal, such as `oidc:corp:ada`, `cert:CN=erp` or `anonymous`.
                          maxLength: 500
                          minLength: 1
                          nullable: true
                          type: string
                        serviceAccount:
                          description: 'A ServiceAccount: `namespace/name`, or a name in the namespace of this resource.'
                          maxLength: 317
                          nullable: true
                          pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                          type: string
                        subscription:
                          description: |-
                            A Subscription: `namespace/name`, or a name in the namespace of this resource. Use its
                            `subscriptionName` if it has one.
                          maxLength: 319
                          nullable: true
                          pattern: ^([a-z0-9-]+/)?[^/*#@]+$
                          type: string
                        user:
                          description: 'A StreamUser: `namespace/name`, or a name in the namespace of this resource.'
                          maxLength: 317
                          nullable: true
                          pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                  mode:
                    description: What happens to a request without a grant.
                    enum:
                    - Enforce
                    - Audit
                    - 'Off'
                    nullable: true
                    type: string
                  sameNamespace:
                    default: []
                    description: 'What ServiceAccounts may do in their own namespace. Default: nothing.'
                    items:
                      description: What a request does with a [`Resource`].
                      enum:
                      - Publish
                      - Read
                      - Consume
                      - Seek
                      - Describe
                      - Manage
                      - Administer
                      type: string
                    maxItems: 6
                    type: array
                    x-kubernetes-validations:
                    - message: Administer applies to the cluster; use administrators
                      rule: '!(''Administer'' in self)'
                type: object
              balancing:
                description: Moves of replicas between brokers; changes need no restart.
                nullable: true
                properties:
                  bytesPerSecond:
                    anyOf:
                    - enum:
                      - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                    - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                    description: |-
                      Rate at which each broker sends old records to replicas that catch up; `1Mi` to `1Ti`.
                      Default: `96Mi`.
                    nullable: true
                    pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                  paused:
                    default: false
                    description: Begins no further move for balance. Repairs, drains and manual moves continue.
                    type: boolean
                  replaceAfter:
                    description: |-
                      Silence of a broker after which its replicas are rebuilt within its zone; `1m` to `30d`, or
                      `never`. Default: `30m`.
                    maxLength: 64
                    nullable: true
                    pattern: ^(never|([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+)$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30m or 1d, or never
                      rule: type(self) != string || self.matches(r'^(never|([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+)$')
                type: object
              brokers:
                default: 3
                description: |-
                  Number of brokers, each a pod with its own volume. Three brokers tolerate the loss of one.
                  Up to six are tested on Kubernetes; large clusters are only simulated.
                format: int32
                maximum: 1000.0
                minimum: 1.0
                type: integer
              declare:
                description: |-
                  `all` (the default): clients with the grant Manage may create topics and subscriptions,
                  within `quotas.declared`. `none`: only resources declare them.
                enum:
                - all
                - none
                type: string
              deletionPolicy:
                default: Retain
                description: |-
                  What happens to the volumes and the CAs when the StreamCluster is deleted. `Retain` (the
                  default) keeps them, and a new StreamCluster of the same name takes them over.
                enum:
                - Retain
                - Delete
                type: string
              disruptionBudget:
                description: Evictions of brokers, such as those of `kubectl drain`.
                properties:
                  maxUnavailable:
                    description: |-
                      1 (the default) allows one eviction while all replicas are in sync. 0 allows none; rolls
                      continue. Two brokers could be the majority of a partition, so more is refused.
                    format: int32
                    maximum: 1.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              finalizeAfter:
                default: 1h
                description: |-
                  How long the cluster must be ready and not degraded, without a restart of a broker, before
                  the operator finalizes an upgrade, such as `1h` (the default); `0s` to `30d`.
                maxLength: 64
                pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                type: string
                x-kubernetes-validations:
                - message: use a duration such as 30s, 1h30m or 7d
                  rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
              finalizeUpgrade:
                default: auto
                description: |-
                  Who finalizes an upgrade. Until then you can return to the previous version by changing the
                  image back; afterwards brokers use what is new in their version. `auto` (the default): the
                  operator, once all brokers run the new version and the cluster was healthy for
                  `finalizeAfter`. `manual`: you, with `weir cluster finalize-upgrade`.
                enum:
                - auto
                - manual
                type: string
              hibernated:
                description: |-
                  Stops all brokers, and keeps their volumes and Services. They return with their ids and data
                  when this is false again. Default: false.
                nullable: true
                type: boolean
              image:
                description: 'Image of the brokers. Default: the image that the operator was installed with.'
                nullable: true
                type: string
              imagePullPolicy:
                description: 'Pull policy of the image: `Always`, `IfNotPresent` or `Never`.'
                nullable: true
                type: string
              imagePullSecrets:
                description: Secrets in the cluster's namespace for pulling the image from a private registry.
                items:
                  description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                  properties:
                    name:
                      description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                      type: string
                  required:
                  - name
                  type: object
                type: array
              kafka:
                description: Times of the transactions and consumer groups of Kafka's clients.
                nullable: true
                properties:
                  initialRebalanceDelay:
                    description: |-
                      How long the first rebalance of a classic group waits for a further member; `0s` to `1m`.
                      Default: `500ms`.
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                  maxTransactionTimeout:
                    description: 'Longest `transaction.timeout.ms` that a producer may ask for; `1s` to `24d`. Default: `1h`.'
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                  offsetRetention:
                    description: 'How long a group without members keeps its offsets; `1m` to `36500d`. Default: `7d`.'
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                type: object
              listeners:
                description: |-
                  Ports for clients; changes need no restart. Default: `grpc` on port 7420, which requires TLS
                  and a ServiceAccount token or a client certificate. A cluster that was created by a version
                  without security stays open to its clients until this field is set.
                items:
                  description: A port for clients.
                  properties:
                    allowPlaintextCredentials:
                      default: false
                      description: Accept tokens and passwords without TLS, because a service mesh encrypts the connections.
                      type: boolean
                    apis:
                      description: |-
                        APIs of a gRPC listener: `weir`, `pubsub` (Google Pub/Sub) and `rocketmq` (RocketMQ 5).
                        Default: `[weir]`.
                      items:
                        description: An API of a gRPC listener.
                        enum:
                        - weir
                        - pubsub
                        - rocketmq
                        type: string
                      maxItems: 3
                      type: array
                    authentication:
                      default:
                      - serviceAccount
                      - certificate
                      description: |-
                        Accepted credentials: `serviceAccount`, `oidc`, `certificate`, `scram`, `plain`, or
                        `anonymous` for none.
                      items:
                        description: A kind of credential.
                        enum:
                        - serviceAccount
                        - oidc
                        - certificate
                        - scram
                        - plain
                        - anonymous
                        type: string
                      maxItems: 6
                      type: array
                      x-kubernetes-validations:
                      - message: authentication is empty; write [anonymous] to admit callers without a credential
                        rule: size(self) > 0
                    cors:
                      description: 'Web pages that may use an HTTP listener. Default: none.'
                      properties:
                        origins:
                          default: []
                          description: Exact origins, such as `https://shop.example.org`. There are no wildcards.
                          items:
                            maxLength: 300
                            pattern: ^https?://[-_.:a-z0-9\[\]]+$
                            type: string
                          maxItems: 64
                          type: array
                      type: object
                    exposure:
                      description: Services for clients outside of Kubernetes.
                      nullable: true
                      properties:
                        annotations:
                          additionalProperties:
                            type: string
                          description: |-
                            Annotations of the Services; `{ordinal}` in a value is replaced. The bootstrap Service has
                            its own host in place of the first of `hosts`, and omits other values with `{ordinal}`.
                          type: object
                        bootstrapHost:
                          description: |-
                            DNS name in the certificate for a further Service, `NAME-bootstrap-LISTENER`, which reaches
                            any ready broker. Default: no such Service; clients start with the hosts of some brokers.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          pattern: ^[-.a-z0-9]+$
                          type: string
                        externalTrafficPolicy:
                          description: |-
                            With `Cluster` (the default), every node forwards connections. With `Local`, only the broker's
                            node accepts them, and keeps the client's address. For `LoadBalancer` and `NodePort`.
                          enum:
                          - Cluster
                          - Local
                          nullable: true
                          type: string
                        hosts:
                          description: |-
                            DNS names in the certificate, such as `b{ordinal}.weir.example.org`. Each broker advertises
                            the first one, with its ordinal, and has a Service. A listener of `amqp`, `management`,
                            `stomp` or `zmtp` may have only `bootstrapHost`, because any broker serves its clients.
                          items:
                            maxLength: 253
                            pattern: ^([-.a-z0-9]|[{]ordinal[}])+$
                            type: string
                          maxItems: 4
                          minItems: 1
                          type: array
                        labels:
                          additionalProperties:
                            type: string
                          description: Further labels of the Services.
                          type: object
                        loadBalancerSourceRanges:
                          description: 'Networks that may use the load balancers, such as `10.0.0.0/8`. Default: all.'
                          items:
                            type: string
                          maxItems: 64
                          type: array
                        port:
                          description: |-
                            Port of these Services, which brokers advertise. Default: the port of the listener.
                            With `NodePort` and `PortForward`, the first broker has it, and the others the next ones.
                          format: int32
                          maximum: 65535.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        type:
                          default: LoadBalancer
                          description: |-
                            Type of the Services: `LoadBalancer`, `NodePort`, or `ClusterIP` behind a gateway that
                            passes TLS on. `PortForward` has no Services; it is for `kubectl weir port-forward`.
                          enum:
                          - LoadBalancer
                          - ClusterIP
                          - NodePort
                          - PortForward
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: the first host must contain {ordinal}, because clients connect to each broker
                        rule: self.type in ['NodePort', 'PortForward'] || !has(self.hosts) || size(self.hosts) > 0 && self.hosts[0].contains('{ordinal}')
                      - message: NodePort and PortForward need port, the port of the first broker, up to 65436
                        rule: '!(self.type in [''NodePort'', ''PortForward'']) || has(self.port) && self.port <= 65436'
                      - message: NodePort and PortForward have no bootstrapHost; clients start with the port of any broker
                        rule: '!(self.type in [''NodePort'', ''PortForward'']) || !has(self.bootstrapHost)'
                      - message: externalTrafficPolicy needs the type LoadBalancer or NodePort
                        rule: '!has(self.externalTrafficPolicy) || self.type in [''LoadBalancer'', ''NodePort'']'
                    name:
                      description: Name of the listener and of its port in Services.
                      maxLength: 15
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                      x-kubernetes-validations:
                      - message: the names peer, admin, grpc-peer, grpc-admin, internal and metrics are reserved
                        rule: '!(self in [''grpc-peer'', ''grpc-admin'', ''peer'', ''admin'', ''internal'', ''metrics''])'
                    namespace:
                      description: 'Namespace of names that clients write without one. Default: that of the caller.'
                      maxLength: 63
                      nullable: true
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    port:
                      default: 7420
                      description: Port of the brokers and of their Services.
                      format: int32
                      maximum: 65535.0
                      minimum: 1024.0
                      type: integer
                      x-kubernetes-validations:
                      - message: the ports 7421, 7422, 9464 and 9465 are reserved
                        rule: '!(self in [7421, 7422, 9464, 9465])'
                    protocol:
                      default: grpc
                      description: |-
                        Protocol of its clients: `grpc`, `kafka`, `amqp` (AMQP 0-9-1 and 1.0), `stomp`, `zmtp`
                        (ZeroMQ), `management` (RabbitMQ's management API), or `http` for JSON, server-sent events,
                        WebSocket and gRPC-Web.
                      enum:
                      - grpc
                      - http
                      - kafka
                      - amqp
                      - stomp
                      - zmtp
                      - management
                      type: string
                    tls:
                      default:
                        mode: Required
                      description: Encryption, and the certificate that clients see.
                      properties:
                        issuerRef:
                          description: Issuer of cert-manager from which the operator requests the certificate.
                          nullable: true
                          properties:
                            group:
                              description: API group of an external issuer.
                              nullable: true
                              type: string
                            kind:
                              description: '`Issuer` (the default), `ClusterIssuer`, or the kind of an external issuer.'
                              nullable: true
                              type: string
                            name:
                              description: Name of the issuer.
                              maxLength: 253
                              pattern: ^[a-z0-9][-.a-z0-9]*$
                              type: string
                          required:
                          - name
                          type: object
                        mode:
                          default: Required
                          description: '`Required`, `Optional` (each client chooses), or `"Off"`, which needs its quotes in YAML.'
                          enum:
                          - Required
                          - Optional
                          - 'Off'
                          type: string
                        secretRef:
                          description: Secret with `tls.crt`, `tls.key` and, unless the CA is public, `ca.crt`.
                          nullable: true
                          properties:
                            name:
                              description: Name of a Secret in the namespace of this resource.
                              maxLength: 200
                              pattern: ^[a-z0-9][-.a-z0-9]*$
                              type: string
                          required:
                          - name
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: set secretRef or issuerRef, not both
                        rule: '!has(self.secretRef) || !has(self.issuerRef)'
                    topic:
                      description: The topic that a ZMTP listener serves; required there.
                      maxLength: 320
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: credentials need TLS; set allowPlaintextCredentials if a service mesh encrypts the connections
                    rule: self.tls.mode != 'Off' || self.allowPlaintextCredentials || self.authentication.all(m, m == 'anonymous')
                  - message: certificate needs TLS; remove it from authentication
                    rule: self.tls.mode != 'Off' || !('certificate' in self.authentication)
                  - message: apis needs the protocol grpc
                    rule: self.protocol == 'grpc' || !has(self.apis)
                  - message: cors needs the protocol http
                    rule: self.protocol == 'http' || !has(self.cors)
                  - message: exposure needs hosts; only with amqp, management, stomp and zmtp, bootstrapHost alone is enough
                    rule: '!has(self.exposure) || has(self.exposure.hosts) || self.protocol in [''amqp'', ''management'', ''stomp'', ''zmtp''] && has(self.exposure.bootstrapHost)'
                  - message: the protocol zmtp needs a topic, and the others have none
                    rule: (self.protocol == 'zmtp') == has(self.topic)
                maxItems: 8
                type: array
                x-kubernetes-validations:
                - message: each listener needs its own name and its own port
                  rule: self.all(a, self.exists_one(b, a.name == b.name || a.port == b.port))
                - message: the first listener must have the protocol grpc and the API weir, because it is the address of the cluster
                  rule: size(self) == 0 || self[0].protocol == 'grpc' && (!has(self[0].apis) || 'weir' in self[0].apis)
              logFormat:
                description: Format of a log.
                enum:
                - text
                - json
                nullable: true
                type: string
              logLevel:
                default: info
                description: |-
                  Log filter of the brokers, such as `info` or `info,weir_engine=debug`. The levels are `off`,
                  `error`, `warn`, `info`, `debug` and `trace`.
                maxLength: 200
                minLength: 1
                pattern: (?i)^(([a-z0-9_]+(::[a-z0-9_]+)*=)?(off|error|warn|info|debug|trace)(,\b|$))+$
                type: string
              monitoring:
                default:
                  authentication: false
                  namespaces: []
                description: Access to the metrics of the brokers.
                properties:
                  authentication:
                    default: false
                    description: |-
                      Serve the metrics only on port 9465, with TLS, to `readers` and administrators. They present
                      a ServiceAccount token or a client certificate.
                    type: boolean
                  namespaces:
                    default: []
                    description: Other namespaces that the NetworkPolicy admits to the metrics port; `*` for all.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                  readers:
                    description: Callers that may read the metrics if `authentication` is true.
                    items:
                      description: A caller or a set of callers. Set exactly one field.
                      maxProperties: 1
                      minProperties: 1
                      properties:
                        group:
                          description: The members of a group, such as `oidc:corp:sre` or `system:authenticated`.
                          maxLength: 500
                          minLength: 1
                          nullable: true
                          type: string
                        namespace:
                          description: All ServiceAccounts, StreamUsers and Subscriptions of a namespace.
                          maxLength: 63
                          nullable: true
                          pattern: ^[a-z0-9-]+$
                          type: string
                        principal:
                          description: Full name of a principal, such as `oidc:corp:ada`, `cert:CN=erp` or `anonymous`.
                          maxLength: 500
                          minLength: 1
                          nullable: true
                          type: string
                        serviceAccount:
                          description: 'A ServiceAccount: `namespace/name`, or a name in the namespace of this resource.'
                          maxLength: 317
                          nullable: true
                          pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                          type: string
                        subscription:
                          description: |-
                            A Subscription: `namespace/name`, or a name in the namespace of this resource. Use its
                            `subscriptionName` if it has one.
                          maxLength: 319
                          nullable: true
                          pattern: ^([a-z0-9-]+/)?[^/*#@]+$
                          type: string
                        user:
                          description: 'A StreamUser: `namespace/name`, or a name in the namespace of this resource.'
                          maxLength: 317
                          nullable: true
                          pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                  topicsMax:
                    description: |-
                      Limit of the topics with metrics of their own at each broker. The least active of more
                      topics share the label `topic="other"`. Default: 1000.
                    maximum: 1000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              networkPolicy:
                default:
                  enabled: true
                description: Pods that may connect to the brokers' ports.
                properties:
                  enabled:
                    default: true
                    description: Create a NetworkPolicy. Without one, every pod can read the metrics.
                    type: boolean
                  from:
                    description: |-
                      Sources that may connect to listeners without `exposure`, as in `from` of a NetworkPolicy.
                      Default: the cluster's namespace and `allowedNamespaces`.
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                      type: object
                    type: array
                type: object
              paused:
                default: false
                description: |-
                  Suspends the changes by the operator until this is false again. Brokers continue to serve,
                  and their certificates are still renewed.
                type: boolean
              perAddress:
                default:
                  connectionsPerSecond: 64
                  sharePercent: 25
                description: Limits of one client address. Raise them if a load balancer gives many clients the same one.
                properties:
                  connectionsPerSecond:
                    default: 64
                    description: New connections each second; 0 for no limit. Loopback addresses have no limit.
                    maximum: 1000000.0
                    minimum: 0.0
                    type: integer
                  sharePercent:
                    default: 25
                    description: Percentage of the broker's limit of connections.
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                type: object
              placement:
                default: {}
                description: Nodes on which brokers run, and how brokers are spread over them.
                properties:
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a node must have.
                    type: object
                  tolerations:
                    description: Taints that brokers tolerate.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    type: array
                  whenUnsatisfiable:
                    description: |-
                      `ScheduleAnyway` (the default) prefers different zones and nodes. `DoNotSchedule` requires
                      an even spread over at least three of each, and leaves a broker pending until there is a
                      node for it. With fewer zones, set `zoneLabel` to `kubernetes.io/hostname`.
                    enum:
                    - ScheduleAnyway
                    - DoNotSchedule
                    nullable: true
                    type: string
                  zoneLabel:
                    description: |-
                      Node label of the failure domain over which replicas are spread. Default:
                      `topology.kubernetes.io/zone`.
                    nullable: true
                    type: string
                type: object
              probes:
                description: |-
                  Timing of the startup and liveness probes; a change rolls the pods. The
                  readiness probe is fixed, because evictions rely on it.
                properties:
                  liveness:
                    description: 'Restarts a broker that stops responding. Default: 6 failures, 10 s apart.'
                    properties:
                      failureThreshold:
                        description: Consecutive failures after which the broker is restarted.
                        format: int32
                        maximum: 100000.0
                        minimum: 3.0
                        nullable: true
                        type: integer
                      periodSeconds:
                        description: Seconds between two attempts.
                        format: int32
                        maximum: 300.0
                        minimum: 2.0
                        nullable: true
                        type: integer
                      timeoutSeconds:
                        description: 'Seconds after which an attempt fails. Default: 5.'
                        format: int32
                        maximum: 300.0
                        minimum: 5.0
                        nullable: true
                        type: integer
                    type: object
                  startup:
                    description: 'Restarts a broker that does not finish opening its data. Default: 150 failures, 2 s apart.'
                    properties:
                      failureThreshold:
                        description: Consecutive failures after which the broker is restarted.
                        format: int32
                        maximum: 100000.0
                        minimum: 3.0
                        nullable: true
                        type: integer
                      periodSeconds:
                        description: Seconds between two attempts.
                        format: int32
                        maximum: 300.0
                        minimum: 2.0
                        nullable: true
                        type: integer
                      timeoutSeconds:
                        description: 'Seconds after which an attempt fails. Default: 5.'
                        format: int32
                        maximum: 300.0
                        minimum: 5.0
                        nullable: true
                        type: integer
                    type: object
                type: object
              push:
                default:
                  allowed: []
                description: Endpoints to which Subscriptions may push.
                properties:
                  allowed:
                    default: []
                    description: |-
                      Hosts, or patterns such as `*.example.org`, besides the Services of a Subscription's own
                      namespace.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                type: object
              quotas:
                default:
                  default: {}
                description: 'Limits of throughput and connections. Default: none.'
                properties:
                  declared:
                    description: Limits of the objects that clients create in each namespace. Resources do not count.
                    properties:
                      partitions:
                        description: Total number of partitions of these topics.
                        maximum: 1000000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      subscriptions:
                        description: Number of subscriptions.
                        maximum: 1000000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      temporaryQueues:
                        description: Number of temporary queues, which the other limits do not count.
                        maximum: 1000000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      topics:
                        description: Number of topics.
                        maximum: 1000000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                    type: object
                  default:
                    default: {}
                    description: Quota of each principal.
                    properties:
                      connections:
                        description: Connections to one broker.
                        maximum: 1000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      publishBytesPerSecond:
                        anyOf:
                        - enum:
                          - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                        - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        description: Bytes published each second, such as `50Mi`.
                        nullable: true
                        pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        x-kubernetes-int-or-string: true
                      readBytesPerSecond:
                        anyOf:
                        - enum:
                          - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                        - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        description: Bytes read or delivered each second, such as `200Mi`.
                        nullable: true
                        pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        x-kubernetes-int-or-string: true
                      requestsPerSecond:
                        anyOf:
                        - enum:
                          - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                        - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        description: Calls that publish or read, each second, such as `5k`.
                        nullable: true
                        pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        x-kubernetes-int-or-string: true
                      streams:
                        description: Open streams at one broker.
                        maximum: 1000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                  namespaces:
                    additionalProperties:
                      description: Limits; an omitted one is unlimited.
                      properties:
                        connections:
                          description: Connections to one broker.
                          maximum: 1000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        publishBytesPerSecond:
                          anyOf:
                          - enum:
                            - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          description: Bytes published each second, such as `50Mi`.
                          nullable: true
                          pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                        readBytesPerSecond:
                          anyOf:
                          - enum:
                            - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          description: Bytes read or delivered each second, such as `200Mi`.
                          nullable: true
                          pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                        requestsPerSecond:
                          anyOf:
                          - enum:
                            - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          description: Calls that publish or read, each second, such as `5k`.
                          nullable: true
                          pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                        streams:
                          description: Open streams at one broker.
                          maximum: 1000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                      type: object
                    description: Quota that all principals of a namespace share, by its name.
                    maxProperties: 256
                    type: object
                  overrides:
                    description: Replacements for fields of `default`; the first that names a principal applies.
                    items:
                      description: Limits of some principals.
                      properties:
                        connections:
                          description: Connections to one broker.
                          maximum: 1000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        for:
                          description: Principals each of which has these limits.
                          maxProperties: 1
                          minProperties: 1
                          properties:
                            group:
                              description: The members of a group, such as `oidc:corp:sre` or `system:authenticated`.
                              maxLength: 500
                              minLength: 1
                              nullable: true
                              type: string
                            namespace:
                              description: All ServiceAccounts, StreamUsers and Subscriptions of a namespace.
                              maxLength: 63
                              nullable: true
                              pattern: ^[a-z0-9-]+$
                              type: string
                            principal:
                              description: Full name of a principal, such as `oidc:corp:ada`, `cert:CN=erp` or `anonymous`.
                              maxLength: 500
                              minLength: 1
                              nullable: true
                              type: string
                            serviceAccount:
                              description: 'A ServiceAccount: `namespace/name`, or a name in the namespace of this resource.'
                              maxLength: 317
                              nullable: true
                              pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                              type: string
                            subscription:
                              description: |-
                                A Subscription: `namespace/name`, or a name in the namespace of this resource. Use its
                                `subscriptionName` if it has one.
                              maxLength: 319
                              nullable: true
                              pattern: ^([a-z0-9-]+/)?[^/*#@]+$
                              type: string
                            user:
                              description: 'A StreamUser: `namespace/name`, or a name in the namespace of this resource.'
                              maxLength: 317
                              nullable: true
                              pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                              type: string
                          type: object
                        publishBytesPerSecond:
                          anyOf:
                          - enum:
                            - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          description: Bytes published each second, such as `50Mi`.
                          nullable: true
                          pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                        readBytesPerSecond:
                          anyOf:
                          - enum:
                            - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          description: Bytes read or delivered each second, such as `200Mi`.
                          nullable: true
                          pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                        requestsPerSecond:
                          anyOf:
                          - enum:
                            - a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          - pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          description: Calls that publish or read, each second, such as `5k`.
                          nullable: true
                          pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                        streams:
                          description: Open streams at one broker.
                          maximum: 1000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                      required:
                      - for
                      type: object
                    maxItems: 256
                    type: array
                type: object
              resources:
                description: |-
                  CPU and memory of each broker. Default: requests of 250m and 512Mi, and a memory limit of
                  2Gi. Any value replaces all three. A broker divides its memory limit among its pools; with
                  less than 512Mi it logs a warning.
                nullable: true
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This field depends on the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                  requests:
                    additionalProperties:
                      description: "Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.\n\nThe serialization format is:\n\n``` <quantity>        ::= <signedNumber><suffix>\n\n\t(Note that <suffix> may be empty, from the \"\" case in <decimalSI>.)\n\n<digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= \"+\" | \"-\" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei\n\n\t(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)\n\n<decimalSI>       ::= m | \"\" | k | M | G | T | P | E\n\n\t(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)\n\n<decimalExponent> ::= \"e\" <signedNumber> | \"E\" <signedNumber> ```\n\nNo matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.\n\nWhen a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.\n\nBefore serializing, Quantity will be put in \"canonical form\". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:\n\n- No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.\n\nThe sign will be omitted unless the number is negative.\n\nExamples:\n\n- 1.5 will be serialized as \"1500m\" - 1.5Gi will be serialized as \"1536Mi\"\n\nNote that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.\n\nNon-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)\n\nThis format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation."
                      x-kubernetes-int-or-string: true
                    description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                type: object
              rollingUpdate:
                description: Replacement of outdated pods.
                properties:
                  maxUnavailable:
                    description: |-
                      Most pods that a roll stops together. They are of one zone, and every partition keeps a
                      majority in sync. Default: a third of the brokers, or 1 with fewer than three zones.
                    format: int32
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              serviceAccountTokens:
                default:
                  outageGrace: 4h
                description: Tokens of the Kubernetes in which the brokers run.
                properties:
                  outageGrace:
                    default: 4h
                    description: How long expired tokens are accepted while the API server is unavailable, `0s` to `24h`.
                    maxLength: 64
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                type: object
              services:
                description: Labels and annotations of the Services. Those of an exposed listener are in its `exposure`.
                properties:
                  admin:
                    description: The Service `NAME-admin`, which the operator uses.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels.
                        type: object
                    type: object
                  brokers:
                    description: The headless Service `NAME-brokers`.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels.
                        type: object
                    type: object
                  client:
                    description: The Service `NAME`, to which clients connect first.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels.
                        type: object
                    type: object
                  preferSameZone:
                    description: |-
                      Lets the Service `NAME` lead clients to a ready broker in their own zone, if there is one
                      (`trafficDistribution: PreferClose`, Kubernetes 1.31 or later). Default: false.
                    type: boolean
                type: object
              standby:
                description: |-
                  Makes a cluster without topics follow an archive, and recover from it. It needs `archive`,
                  and may stay after the promotion. `promote` and `replaces` need no restart.
                nullable: true
                properties:
                  promote:
                    description: |-
                      The point from which the cluster begins to serve: `final` (the last one of a demoted
                      cluster), `exact` (the newest exact one), `latest`, or a point's number. Default: wait.
                    nullable: true
                    pattern: ^(final|exact|latest|[0-9]{1,18})$
                    x-kubernetes-int-or-string: true
                  replaces:
                    description: |-
                      Id of the cluster that the promotion fences; see `status.archive.sourceClusterId`. With this
                      resource's own `status.clusterId`, the brokers form a new cluster once all their volumes are
                      empty. Default: the source is only read.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  source:
                    description: 'The archive to follow. Default: that of `spec.archive`.'
                    nullable: true
                    properties:
                      secretName:
                        description: |-
                          Secret with the variables of the source's store, as for `spec.archive`. A change of its
                          contents rolls the pods. Default: the credentials of `spec.archive`.
                        maxLength: 253
                        nullable: true
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                      url:
                        description: '`spec.archive.url` of the other cluster.'
                        maxLength: 1024
                        type: string
                        x-kubernetes-validations:
                        - message: use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH; credentials belong in the Secret of secretName
                          rule: self.matches('^((s3|gs|az)://[A-Za-z0-9][-A-Za-z0-9._]*(/[^?]*)?|file:///[^?]*)$')
                    required:
                    - url
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'promote: final needs replaces; status.archive.sourceClusterId has the value'
                  rule: has(self.replaces) || !has(self.promote) || type(self.promote) != string || self.promote != 'final'
              storage:
                default:
                  size: 10Gi
                description: Volume of each broker.
                properties:
                  className:
                    description: |-
                      Storage class of the volume. Default: the default class of Kubernetes. Another class
                      replaces the brokers one at a time.
                    nullable: true
                    type: string
                  metadata:
                    description: Labels and annotations of the volume claims, also of existing ones; changes need no restart.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels.
                        type: object
                    type: object
                  replaceLostVolumes:
                    description: |-
                      Rebuilds a broker whose volume is bound to a node that no longer exists, one at a time, and
                      only if the other brokers have all its partitions. Default: never.
                    nullable: true
                    properties:
                      after:
                        description: How long the node must be absent, such as `30m`; `1s` to `30d`.
                        maxLength: 64
                        pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                        type: string
                        x-kubernetes-validations:
                        - message: use a duration such as 30s, 1h30m or 7d
                          rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                    required:
                    - after
                    type: object
                  size:
                    default: 10Gi
                    description: |-
                      Size of the volume, such as `10Gi` or `500G`; at least `1Gi`. A part of it is used by the
                      file system, and a broker needs 512 MiB to start. It can grow if the storage class allows it.
                      A smaller size replaces the brokers one at a time, if their data fits.
                    pattern: ^[0-9]+((\.[0-9]+)?([KMGT]i|[kMGT]))?$
                    type: string
                    x-kubernetes-validations:
                    - message: storage must be at least 1Gi
                      rule: '!isQuantity(self) || quantity(self).compareTo(quantity(''1Gi'')) >= 0'
                    - message: use a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                      rule: type(self) != string || self.matches(r'^[0-9]+((\.[0-9]+)?([KMGT]i|[kMGT]))?$')
                type: object
              subscriptionDefaults:
                description: Limits of Subscriptions that set none of their own. A change applies to existing ones.
                nullable: true
                properties:
                  backlogQuota:
                    description: Limits of the backlog in each partition.
                    nullable: true
                    properties:
                      bytes:
                        description: Size of the log from the oldest unacknowledged message on, `1Mi` to `1024Ti`.
                        maxLength: 64
                        nullable: true
                        pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: bytes must be 1Mi to 1024Ti
                          rule: 'type(self) == string ? (!isQuantity(self) || (quantity(self).compareTo(quantity(''1Mi'')) >= 0 && quantity(self).compareTo(quantity(''1024Ti'')) <= 0)) : (self >= 1048576 && self <= 1125899906842624)'
                        - message: use a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          rule: type(self) != string || self.matches(r'^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$')
                      messages:
                        description: Unacknowledged messages, including those that consumers hold.
                        maximum: 1000000000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      whenFull:
                        default: dropOldest
                        description: |-
                          `dropOldest` (the default) moves the oldest messages to the dead-letter topic, or drops
                          them. `refusePublish` refuses publishes to the partition, also for its other subscriptions.
                        enum:
                        - dropOldest
                        - refusePublish
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: backlogQuota needs messages or bytes
                      rule: has(self.messages) || has(self.bytes)
                  expireAfter:
                    description: |-
                      Time without a consumer or a seek after which a subscription is deleted, at least `1h`. It
                      does not apply to Subscriptions with `deletionPolicy: Retain`.
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$
                    type: string
                    x-kubernetes-validations:
                    - message: expireAfter must be at least 1h
                      rule: '!self.matches(''^([0-9]+(ms|s|m|h|d|w))+$'') || self.matches(''[1-9][0-9]*[hdw]'') || (!self.matches(''[dw]'') && duration(self) >= duration(''1h''))'
                    - message: use a duration above zero, such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$')
                  messageTtl:
                    description: Age at which a message expires, such as `7d`.
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration above zero, such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$')
                type: object
              template:
                description: |-
                  Pod template that is merged over the operator's; a change rolls the pods.
                  It cannot change the broker's image, command, ports, probes or volumes, nor the operator's
                  labels. The condition `TemplateIgnored` names such fields.
                nullable: true
                properties:
                  metadata:
                    description: Labels and annotations of the pods.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the pods.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels of the pods.
                        type: object
                    type: object
                  spec:
                    description: |-
                      Any fields of a pod's spec; the broker's container is named `broker`. Containers, `env`,
                      `volumes` and `imagePullSecrets` are merged by name, `volumeMounts` by path, and
                      `topologySpreadConstraints` by key. Other lists are replaced.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              tls:
                default:
                  rotation:
                    leaf: 30d
                    overlap: 7d
                description: Client certificates, and the lifetimes of serving certificates.
                properties:
                  certificateMappings:
                    description: Rules for the principal of a client certificate; the first that matches applies.
                    items:
                      description: Maps the subjects of client certificates to principals.
                      properties:
                        match:
                          description: Regular expression for the whole subject, such as `CN=([a-z0-9-]+),OU=shop`.
                          type: string
                        principal:
                          description: Name of the principal, such as `user:shop/$1`.
                          type: string
                      required:
                      - match
                      - principal
                      type: object
                    maxItems: 32
                    type: array
                  clientCAs:
                    description: CAs of client certificates. Without one, clients are not asked for a certificate.
                    items:
                      description: A CA of client certificates.
                      properties:
                        secretRef:
                          description: Secret with `ca.crt` and, optionally, revocation lists in `crl.pem`; at most 64 KiB.
                          properties:
                            name:
                              description: Name of a Secret in the namespace of this resource.
                              maxLength: 200
                              pattern: ^[a-z0-9][-.a-z0-9]*$
                              type: string
                          required:
                          - name
                          type: object
                      required:
                      - secretRef
                      type: object
                    maxItems: 4
                    type: array
                  rotation:
                    default:
                      leaf: 30d
                      overlap: 7d
                    description: When serving certificates and their CA are replaced.
                    properties:
                      leaf:
                        default: 30d
                        description: Lifetime of a serving certificate, `1h` to `365d`. It is renewed after a third of it.
                        maxLength: 64
                        pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$
                        type: string
                        x-kubernetes-validations:
                        - message: use a duration above zero, such as 30s, 1h30m or 7d
                          rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$')
                      overlap:
                        default: 7d
                        description: Time that clients have to load a new CA before brokers use it, `0s` to `365d`.
                        maxLength: 64
                        pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                        type: string
                        x-kubernetes-validations:
                        - message: use a duration such as 30s, 1h30m or 7d
                          rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                    type: object
                type: object
              tokenIssuers:
                description: Issuers of tokens besides the Kubernetes in which the brokers run.
                items:
                  description: An issuer of tokens besides the Kubernetes in which the brokers run.
                  properties:
                    audiences:
                      description: 'The claim `aud` must contain one of them. Default: `status.audience`.'
                      items:
                        maxLength: 253
                        minLength: 1
                        type: string
                      maxItems: 8
                      type: array
                    claims:
                      default: {}
                      description: Claims that name the caller, for `Oidc`.
                      properties:
                        groups:
                          description: 'Claim that lists its groups. Default: no groups.'
                          nullable: true
                          type: string
                        principal:
                          description: 'Claim with the name of the caller. Default: `sub`.'
                          nullable: true
                          type: string
                      type: object
                    issuer:
                      description: Value of the claim `iss`.
                      maxLength: 500
                      minLength: 1
                      type: string
                    jwks:
                      description: Public keys of the issuer.
                      properties:
                        caSecretRef:
                          description: 'Secret whose `ca.crt` verifies that URL. Default: the CAs of the system.'
                          nullable: true
                          properties:
                            name:
                              description: Name of a Secret in the namespace of this resource.
                              maxLength: 200
                              pattern: ^[a-z0-9][-.a-z0-9]*$
                              type: string
                          required:
                          - name
                          type: object
                        keys:
                          description: The keys themselves, as the text of a JSON Web Key Set.
                          maxLength: 65536
                          nullable: true
                          type: string
                        uri:
                          description: HTTPS URL from which the brokers fetch the keys.
                          maxLength: 500
                          nullable: true
                          pattern: ^https://
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: set either uri or keys
                        rule: has(self.uri) != has(self.keys)
                    kind:
                      default: Oidc
                      description: '`Oidc`, or `Kubernetes` for the ServiceAccounts of another Kubernetes.'
                      enum:
                      - Oidc
                      - Kubernetes
                      type: string
                    name:
                      description: Name of the issuer in principals, such as `corp` in `oidc:corp:ada`.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                  required:
                  - issuer
                  - jwks
                  - name
                  type: object
                maxItems: 30
                type: array
                x-kubernetes-validations:
                - message: each issuer needs its own name
                  rule: self.all(a, self.exists_one(b, a.name == b.name))
              topicDefaults:
                default: {}
                description: Values for Topics that do not set them.
                properties:
                  replicas:
                    description: 'Replicas of each partition: 1, 3, 5 or 7.'
                    maximum: 7.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                    x-kubernetes-validations:
                    - message: 'use 1, 3, 5 or 7 replicas: an even number survives no more failures than one less'
                      rule: self % 2 == 1
                  retention:
                    description: How long records are kept.
                    nullable: true
                    properties:
                      bytes:
                        description: |-
                          Size above which a partition loses its oldest records, such as `10Gi`; at most `1024Ti`.
                          Default: no limit by size.
                        maxLength: 64
                        nullable: true
                        pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: retention.bytes must be 1 to 1024Ti; omit it for no limit
                          rule: 'type(self) == string ? (!isQuantity(self) || (quantity(self).compareTo(quantity(''1'')) >= 0 && quantity(self).compareTo(quantity(''1024Ti'')) <= 0)) : (self >= 1 && self <= 1125899906842624)'
                        - message: use a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                          rule: type(self) != string || self.matches(r'^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$')
                      time:
                        description: |-
                          Age after which records may be deleted, such as `7d` or `12h`; `1s` to `36500d`. Default: no
                          limit by age.
                        maxLength: 64
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$
                        type: string
                        x-kubernetes-validations:
                        - message: use a duration above zero, such as 30s, 1h30m or 7d
                          rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$')
                    type: object
                type: object
            type: object
            x-kubernetes-validations:
            - message: topicDefaults.replicas cannot be more than brokers
              rule: '!has(self.topicDefaults) || !has(self.topicDefaults.replicas) || self.topicDefaults.replicas <= self.brokers'
            - message: standby needs an archive of its own; set archive.url
              rule: '!has(self.standby) || has(self.archive)'
            - message: a promotion from the cluster's own archive needs standby.replaces
              rule: '!has(self.standby) || !has(self.archive) || !has(self.standby.promote) || has(self.standby.replaces) || has(self.standby.source) && self.standby.source.url != self.archive.url'
          status:
            default:
              observedGeneration: -1
            description: Observed state of a cluster.
            nullable: true
            properties:
              absentBrokers:
                description: Brokers that have failed while no roll was under way. A roll does not wait for them.
                items:
                  type: string
                type: array
              address:
                description: Address for clients, `host:port`.
                nullable: true
                type: string
              archive:
                description: Role of the cluster, and the newest points in the bucket of `spec.archive`.
                nullable: true
                properties:
                  final:
                    description: True if the newest point is the last one of a demoted cluster.
                    type: boolean
                  measuredAt:
                    description: |-
                      Time at which these points were the newest. They are updated each minute, and whenever the
                      reason of `Archiving` changes.
                    format: date-time
                    type: string
                  newest:
                    description: Newest point of any kind; for a standby, the newest that it has copied.
                    nullable: true
                    properties:
                      number:
                        description: Number of the point, as in `weir restore --point`.
                        format: int64
                        type: integer
                      time:
                        description: Time of the state that it holds.
                        format: date-time
                        type: string
                    required:
                    - number
                    - time
                    type: object
                  newestExact:
                    description: Newest point that shows all partitions at the same instant.
                    nullable: true
                    properties:
                      number:
                        description: Number of the point, as in `weir restore --point`.
                        format: int64
                        type: integer
                      time:
                        description: Time of the state that it holds.
                        format: date-time
                        type: string
                    required:
                    - number
                    - time
                    type: object
                  recoveredPoint:
                    description: Number of the point from which a promoted cluster continues.
                    format: int64
                    nullable: true
                    type: integer
                  role:
                    description: '`Primary`, `Standby`, `Demoted` or `Fenced`. Only a primary serves clients.'
                    nullable: true
                    type: string
                  sourceClusterId:
                    description: |-
                      Id of the cluster that has written a standby's source, or an archive that is in use: the
                      value for `standby.replaces`.
                    nullable: true
                    type: string
                  url:
                    description: URL that the brokers use.
                    type: string
                required:
                - measuredAt
                - url
                type: object
              audience:
                description: Audience that ServiceAccount tokens need for this cluster.
                nullable: true
                type: string
              balancing:
                description: What balancing does, and the goals that it cannot meet.
                nullable: true
                properties:
                  state:
                    description: |-
                      `active`, `paused`, `awaitingReports` (of a broker), or `countsOnly` (until the upgrade is
                      finalized).
                    type: string
                  unmetGoals:
                    description: Goals that no move can meet, at most 20. `weir cluster health` adds their figures.
                    items:
                      description: A goal that a broker misses even after all planned moves.
                      properties:
                        broker:
                          description: Name of the broker.
                          type: string
                        goal:
                          description: '`disk`, `load` or `bytes`.'
                          type: string
                        message:
                          description: Why no move helps, and what does.
                          type: string
                      required:
                      - broker
                      - goal
                      - message
                      type: object
                    type: array
                required:
                - state
                type: object
              boundVolumes:
                description: Number of the brokers' volume claims that are or were bound.
                format: int32
                nullable: true
                type: integer
              brokers:
                description: Number of broker pods.
                format: int32
                nullable: true
                type: integer
              clusterId:
                description: Id of the cluster, assigned when it was formed.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  `Ready`: all partitions have a leader. `Progressing`: brokers are added, drained or
                  replaced. `Degraded`: a partition lacks a leader or a replica. `UpgradeFinalized`: the
                  brokers use everything that their version supports. `Secured`: all brokers require TLS,
                  credentials and grants. `CertificateInvalid`: a certificate of the spec cannot be used.
                  `Unhealthy`: there are `findings`, and it has the reason of the first.
                  `Archiving`, only with `spec.archive`: the bucket has a recent, exact point.
                  These exist only while they are true: `Reconciling`: the spec, including its archive, is not
                  carried out yet. `Stalled`: that needs an administrator.
                  `Colocated`: a majority of the brokers shares a node
                  or a zone, or one zone's failure would stop the topics that the message names.
                  `MemoryUnlimited`: the brokers have no memory limit. `TemplateIgnored`:
                  `spec.template` has fields that it cannot change. `AcceptsDataLoss`: `spec.acceptDataLoss`
                  is set.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              downgradePossible:
                description: |-
                  True if the brokers can return to the version that they ran before. Finalizing an upgrade
                  that raises `featureLevel` ends this.
                nullable: true
                type: boolean
              externalAddresses:
                description: |-
                  Addresses for clients outside of Kubernetes. One with a load balancer appears once that has
                  an address.
                items:
                  description: An address of a listener with `exposure`.
                  properties:
                    address:
                      description: Address that clients use, `host:port`.
                      type: string
                    broker:
                      description: Name of the broker; absent for the address of `bootstrapHost`.
                      nullable: true
                      type: string
                    listener:
                      description: Name of the listener.
                      type: string
                    loadBalancer:
                      description: IP address or DNS name of the load balancer, to which the host must point.
                      nullable: true
                      type: string
                  required:
                  - address
                  - listener
                  type: object
                type: array
              featureLevel:
                description: Feature level of the cluster. Versions that support only lower levels cannot run any more.
                minimum: 0.0
                nullable: true
                type: integer
              featureLevelMax:
                description: |-
                  Highest feature level that all running brokers support. If it is above `featureLevel`, an
                  upgrade is not finalized yet.
                minimum: 0.0
                nullable: true
                type: integer
              findings:
                description: What is wrong, the most severe first; at most 20.
                items:
                  description: One thing that is wrong, as `weir cluster health` reports it.
                  properties:
                    cause:
                      description: What is wrong.
                      type: string
                    kind:
                      description: 'What it is about: `cluster`, `broker`, `topic` or `spec`.'
                      type: string
                    measuredAt:
                      description: Time at which the cause was written. Figures in it are updated once a minute.
                      format: date-time
                      type: string
                    name:
                      description: Name of that broker or topic.
                      type: string
                    reason:
                      description: Stable name of the cause, such as `DiskFull`.
                      type: string
                    remedy:
                      description: What to do.
                      type: string
                    severity:
                      description: |-
                        `critical`: messages are refused, or cannot be delivered. `warning`: the cluster serves, but
                        is late, survives fewer failures, or does not reach its spec.
                      type: string
                  required:
                  - cause
                  - kind
                  - measuredAt
                  - reason
                  - remedy
                  - severity
                  type: object
                type: array
              leaderless:
                description: Partitions that currently have no leader. The metadata counts as one.
                format: int32
                nullable: true
                type: integer
              members:
                default: []
                description: Brokers as recorded in the cluster's metadata.
                items:
                  description: A broker as recorded in the cluster's metadata.
                  properties:
                    id:
                      description: Id of the broker; ids are never reused.
                      format: int64
                      type: integer
                    leads:
                      description: Number of partitions that it leads.
                      format: int32
                      type: integer
                    name:
                      description: Name of the broker and of its pod.
                      type: string
                    phase:
                      description: '`active`, `draining`, `lost` or `expected` (registered, but not started yet).'
                      type: string
                    replicas:
                      description: Number of replicas that it holds.
                      format: int32
                      type: integer
                    zone:
                      default: ''
                      description: Failure domain of the broker's node.
                      type: string
                  required:
                  - id
                  - leads
                  - name
                  - phase
                  - replicas
                  type: object
                type: array
              moves:
                description: Replicas that are moving between brokers.
                nullable: true
                properties:
                  blocked:
                    description: Moves that cannot continue. `weir cluster moves` names their obstacles.
                    format: int32
                    nullable: true
                    type: integer
                  bytesLeft:
                    description: Estimated size of the data that the moves still have to copy, such as `1.5Gi`.
                    type: string
                  planned:
                    description: Replicas that are still on draining brokers.
                    format: int32
                    type: integer
                  running:
                    description: Partitions whose set of replicas is changing.
                    format: int32
                    type: integer
                  timeLeft:
                    description: Estimated time for that data, such as `4m`; absent while nothing is being copied.
                    nullable: true
                    type: string
                  waiting:
                    description: Moves that wait for other moves.
                    format: int32
                    nullable: true
                    type: integer
                required:
                - bytesLeft
                - planned
                - running
                type: object
              observedGeneration:
                description: |-
                  Latest generation of the spec that the operator has processed. It also advances while
                  `spec.paused` is true.
                format: int64
                nullable: true
                type: integer
              partitions:
                description: Number of partitions of all topics.
                format: int32
                nullable: true
                type: integer
              readyBrokers:
                description: Number of broker pods that are ready.
                format: int32
                nullable: true
                type: integer
              rolledOutBy:
                description: |-
                  Version and default image of the last operator that has brought all pods up to date. A new
                  operator does that for one cluster at a time.
                nullable: true
                type: string
              rolling:
                description: |-
                  True from the start of a roll in waves until its last pods are ready. A broker that fails
                  meanwhile is not added to `absentBrokers`.
                type: boolean
              security:
                description: Listeners, certificates and modes as the brokers report them.
                nullable: true
                properties:
                  authorization:
                    description: 'Mode of authorization: `Enforce`, `Audit` or `Off`.'
                    nullable: true
                    type: string
                  brokersCurrent:
                    default: 0
                    description: Number of brokers that use the newest settings and certificates.
                    format: int32
                    type: integer
                  internalNotAfter:
                    description: Earliest expiry of the brokers' internal certificates.
                    format: date-time
                    nullable: true
                    type: string
                  internalTls:
                    description: |-
                      Mutual TLS of the peer and admin ports: `Required`, or `Off`, `Accepted` and `Preferred`
                      during a migration.
                    nullable: true
                    type: string
                  listeners:
                    default: []
                    description: Listeners that accept connections.
                    items:
                      description: A listener as the brokers report it.
                      properties:
                        authentication:
                          description: Accepted kinds of credentials.
                          items:
                            type: string
                          type: array
                        brokers:
                          description: Number of brokers that serve it.
                          format: int32
                          type: integer
                        fingerprint:
                          description: SHA-256 of the certificate that expires first, in hexadecimal.
                          nullable: true
                          type: string
                        name:
                          description: Name of the listener.
                          type: string
                        notAfter:
                          description: Expiry of that certificate.
                          format: date-time
                          nullable: true
                          type: string
                        port:
                          description: Port of the listener.
                          format: int32
                          type: integer
                        tls:
                          description: '`Required`, `Optional` or `Off`.'
                          type: string
                      required:
                      - authentication
                      - brokers
                      - name
                      - port
                      - tls
                      type: object
                    type: array
                  rotation:
                    default: []
                    description: CAs that are being replaced.
                    items:
                      description: A CA that is being replaced.
                      properties:
                        ca:
                          description: '`internal`, `serving`, or `listener/NAME` for the CA of a `secretRef` or an `issuerRef`.'
                          type: string
                        phase:
                          description: '`Announce`, `Reissue`, `Drain` or `Forget`.'
                          type: string
                        waitsFor:
                          description: What must happen before the next phase.
                          type: string
                      required:
                      - ca
                      - phase
                      - waitsFor
                      type: object
                    type: array
                type: object
              selector:
                description: Label selector of the broker pods.
                nullable: true
                type: string
              underReplicated:
                description: Partitions with fewer in-sync replicas than configured. The metadata counts as one.
                format: int32
                nullable: true
                type: integer
              version:
                description: Version that the brokers run; absent while they run different versions.
                nullable: true
                type: string
              versions:
                additionalProperties:
                  type: string
                default: {}
                description: Version of each broker, by its name.
                type: object
            type: object
        required:
        - spec
        title: StreamCluster
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name is a part of the names of Services and pods: use at most 45 lowercase letters, digits and hyphens, and begin with a letter'
          optionalOldSelf: true
          rule: oldSelf.hasValue() || self.metadata.name.matches('^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$')
        - message: 'the names of the Services of an exposed listener would be too long: use at most 52 characters for metadata.name and the name of the listener together, or 51 above 100 brokers'
          optionalOldSelf: true
          rule: 'oldSelf.hasValue() || !has(self.spec.listeners) || self.spec.listeners.all(l, !has(l.exposure) || l.exposure.type == ''PortForward'' || size(self.metadata.name) + size(l.name) <= (self.spec.brokers > 100 ? 51 : self.spec.brokers > 10 || has(l.exposure.bootstrapHost) ? 52 : 53))'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.brokers
        statusReplicasPath: .status.brokers
      status: {}
