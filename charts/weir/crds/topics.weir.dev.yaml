---
# Generated from crds/src by `make generate`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: topics.weir.dev
spec:
  group: weir.dev
  names:
    categories:
    - weir
    kind: Topic
    plural: topics
    shortNames:
    - wt
    singular: topic
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.partitions
      name: Partitions
      type: integer
    - jsonPath: .status.replicas
      name: Replicas
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.size
      name: Size
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.appliedPartitions
      name: Applied partitions
      priority: 1
      type: integer
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A stream of records in partitions, each replicated on several brokers. Services publish to it over gRPC; Subscriptions read it.
        properties:
          spec:
            description: |-
              A stream of records in partitions, each replicated on several brokers.

              Publish to it as `namespace/name`. A name alone belongs to the namespace of the client's
              identity, such as its ServiceAccount.
            properties:
              cleanup:
                description: 'How records are removed: by retention (the default), by compaction, or by both.'
                nullable: true
                properties:
                  deleteRetention:
                    description: |-
                      Time for which a tombstone is kept after the records that it deletes are removed. A reader
                      that takes longer from the start of a partition to its end may miss a deletion. Default:
                      `1d`.
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                  dirtyPercent:
                    description: 'Percentage of uncompacted bytes at which a partition is compacted again. Default: 50.'
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  maxLag:
                    description: 'Age of a record at which compaction begins regardless of `dirtyPercent`. Default: no limit.'
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration above zero, such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$')
                  minLag:
                    description: 'Age below which a record is not compacted, such as `1h`. Default: `0s`.'
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
                  policy:
                    default: delete
                    description: |-
                      `delete` (the default): retention removes the oldest records. `compact`: the last record of
                      each key is kept, and records need a key. `compactAndDelete`: both remove records.
                    enum:
                    - delete
                    - compact
                    - compactAndDelete
                    type: string
                type: object
              clusterRef:
                description: |-
                  StreamCluster that holds the topic. Default: the one named `default` in the topic's
                  namespace. It can change only while that cluster has never been found.
                nullable: true
                properties:
                  name:
                    description: Name of the StreamCluster.
                    maxLength: 63
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the StreamCluster. Default: the namespace of this resource. Any other namespace
                      requires that the StreamCluster lists this one in `allowedNamespaces`.
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: Retain
                description: |-
                  What happens to the records when the Topic is deleted. `Retain` (the default) keeps them,
                  and a new Topic of the same name takes them over. `Delete` deletes them and the positions of
                  the topic's Subscriptions, which start anew if a Topic of the same name is created.
                enum:
                - Retain
                - Delete
                type: string
              durability:
                default: quorumSync
                description: |-
                  When a publish is acknowledged. `quorumSync` (the default): after a majority of the replicas
                  has synced it to disk. `quorumMemory`: after a majority has it in memory, which is faster,
                  but loses records if a majority loses power at the same time. `memory`: after one broker has
                  it in memory; the topic is emptied when that broker stops, and drops its oldest records when
                  it is full. It cannot change to or from `memory`.
                enum:
                - quorumSync
                - quorumMemory
                - memory
                type: string
              limits:
                description: Limits of the topic's throughput, in addition to the quotas of its clients.
                nullable: true
                properties:
                  publishBytesPerSecond:
                    description: |-
                      Bytes that all clients together may publish each second, such as `100Mi`; at most `1Ti`.
                      Faster publishers are slowed down. Default: no limit.
                    maxLength: 64
                    nullable: true
                    pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: limits.publishBytesPerSecond must be 1 to 1Ti; omit it for no limit
                      rule: 'type(self) == string ? (!isQuantity(self) || (quantity(self).compareTo(quantity(''1'')) >= 0 && quantity(self).compareTo(quantity(''1Ti'')) <= 0)) : (self >= 1 && self <= 1099511627776)'
                    - message: use a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                      rule: type(self) != string || self.matches(r'^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$')
                type: object
              maxMessageBytes:
                description: |-
                  Largest record batch that is accepted, `64` to `32Mi`. Default: 1 MiB and 12 bytes, as in
                  Kafka.
                maxLength: 64
                nullable: true
                pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                x-kubernetes-int-or-string: true
                x-kubernetes-validations:
                - message: maxMessageBytes must be 64 to 32Mi
                  rule: 'type(self) == string ? (!isQuantity(self) || (quantity(self).compareTo(quantity(''64'')) >= 0 && quantity(self).compareTo(quantity(''32Mi'')) <= 0)) : (self >= 64 && self <= 33554432)'
                - message: use a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                  rule: type(self) != string || self.matches(r'^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$')
              partitions:
                default: 1
                description: |-
                  Number of partitions, 1 to 10000. It can grow, but not shrink. The records of a key keep
                  their order only while this number stays the same.
                maximum: 10000.0
                minimum: 1.0
                type: integer
              replicas:
                description: |-
                  Replicas of each partition, on different brokers: 1, 3, 5 or 7. With 3 replicas a partition
                  stays available when one broker fails. Default: `topicDefaults` of the cluster, or else 3.
                  With the durability `memory` it is always 1.
                maximum: 7.0
                minimum: 1.0
                nullable: true
                type: integer
                x-kubernetes-validations:
                - message: 'use 1, 3, 5 or 7 replicas: an even number survives no more failures than one less'
                  rule: self % 2 == 1
              retention:
                description: 'How long records are kept. Default: `topicDefaults` of the cluster, or else without limit.'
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
                  localBytes:
                    description: |-
                      Size above which the oldest records of a partition leave the brokers' disks once the
                      cluster's archive has them, such as `10Gi`; at most `1024Ti`. Default: they leave when a
                      disk is 70% full. It has no effect without an archive or with compaction.
                    maxLength: 64
                    nullable: true
                    pattern: ^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: retention.localBytes must be 1 to 1024Ti; omit it for no limit
                      rule: 'type(self) == string ? (!isQuantity(self) || (quantity(self).compareTo(quantity(''1'')) >= 0 && quantity(self).compareTo(quantity(''1024Ti'')) <= 0)) : (self >= 1 && self <= 1125899906842624)'
                    - message: use a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers of 1024, and k, M, G and T for powers of 1000
                      rule: type(self) != string || self.matches(r'^[0-9]+( ?B|(\.[0-9]+)? ?([KMGT]iB?|[kMGT]))?$')
                  localTime:
                    description: |-
                      Age after which records leave the brokers' disks once the cluster's archive has them, such
                      as `2h`; `1s` to `36500d`. They are then read from the bucket, and subscriptions do not hold
                      them back. Default: they leave when a disk is 70% full. It has no effect without an archive
                      or with compaction.
                    maxLength: 64
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$
                    type: string
                    x-kubernetes-validations:
                    - message: use a duration above zero, such as 30s, 1h30m or 7d
                      rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*(0*[1-9][0-9]*(\.[0-9]+)?|0+\.0*[1-9][0-9]*) ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)*$')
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
              timestampType:
                description: Source of the timestamps of records. The default is `createTime`, their publisher.
                enum:
                - createTime
                - logAppendTime
                nullable: true
                type: string
              topicName:
                description: |-
                  Name of the topic in the brokers, for clients, policies and metrics: any text of up to 255
                  bytes, with `/ % * # @` written as `%XX`. Default: `metadata.name`. Cannot change.
                maxLength: 255
                minLength: 1
                nullable: true
                pattern: ^([^/%*#@]|%[0-9A-F]{2})+$
                type: string
              untilAcknowledged:
                description: |-
                  Remove records as soon as all subscriptions have acknowledged them, as a queue does. Without
                  a subscription, only `retention` removes records.
                type: boolean
            type: object
            x-kubernetes-validations:
            - message: 'topicName cannot change: create a new topic'
              rule: has(self.topicName) == has(oldSelf.topicName) && (!has(self.topicName) || self.topicName == oldSelf.topicName)
            - message: a topic with the policy compact has no retention; omit it, or use compactAndDelete
              rule: '!has(self.retention) || !has(self.cleanup) || !has(self.cleanup.policy) || self.cleanup.policy != ''compact'' || !(has(self.retention.time) || has(self.retention.bytes))'
            - message: a topic with the durability memory has one replica; omit replicas
              rule: self.durability != 'memory' || !has(self.replicas) || self.replicas == 1
            - message: a topic with the durability memory is not compacted; use the policy delete
              rule: self.durability != 'memory' || !has(self.cleanup) || self.cleanup.policy == 'delete'
            - message: a topic with the durability memory is not on disk; omit localTime and localBytes
              rule: self.durability != 'memory' || !has(self.retention) || !(has(self.retention.localTime) || has(self.retention.localBytes))
            - message: 'durability cannot change to or from memory: create a new topic'
              rule: (self.durability == 'memory') == (oldSelf.durability == 'memory')
          status:
            default:
              observedGeneration: -1
            description: Observed state of a topic.
            nullable: true
            properties:
              appliedPartitions:
                description: Number of partitions that the topic has in the brokers.
                minimum: 0.0
                nullable: true
                type: integer
              conditions:
                default: []
                description: '`Ready`: the topic accepts records. `Degraded`: a partition lacks a leader or a replica.'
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
              leaderless:
                description: Partitions that currently have no leader.
                minimum: 0.0
                nullable: true
                type: integer
              measuredAt:
                description: |-
                  Time at which `size` was measured: at most every five minutes, or when another field of the
                  status changes.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: Latest generation of the spec that the operator has processed.
                format: int64
                nullable: true
                type: integer
              partitions:
                default: []
                description: The first 100 partitions.
                items:
                  description: Observed state of a partition.
                  properties:
                    inSync:
                      description: Names of the brokers whose replicas are in sync.
                      items:
                        type: string
                      type: array
                    leader:
                      description: Name of the broker that leads the partition.
                      nullable: true
                      type: string
                    partition:
                      description: Number of the partition, from 0.
                      minimum: 0.0
                      type: integer
                  required:
                  - inSync
                  - partition
                  type: object
                type: array
              replicas:
                description: Replicas of each partition, as applied.
                minimum: 0.0
                nullable: true
                type: integer
              size:
                description: Log size of all partitions, one replica of each, at `measuredAt`. Metrics are more recent.
                nullable: true
                type: string
              underReplicated:
                description: Partitions with fewer in-sync replicas than configured.
                minimum: 0.0
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Topic
        type: object
        x-kubernetes-validations:
        - fieldPath: .spec.clusterRef
          message: 'clusterRef cannot change unless its cluster was never found: create a new topic and move its consumers'
          rule: has(self.spec.clusterRef) == has(oldSelf.spec.clusterRef) && (!has(self.spec.clusterRef) || self.spec.clusterRef == oldSelf.spec.clusterRef) || has(oldSelf.status) && !has(oldSelf.status.measuredAt) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'ClusterNotFound')
        - fieldPath: .spec.partitions
          message: 'partitions can grow, never shrink: records would be lost'
          rule: 'self.spec.partitions >= oldSelf.spec.partitions || has(oldSelf.status) && (has(oldSelf.status.appliedPartitions) ? self.spec.partitions >= oldSelf.status.appliedPartitions : has(oldSelf.status.conditions) && size(oldSelf.status.conditions) > 0 && !has(oldSelf.status.measuredAt))'
    served: true
    storage: true
    subresources:
      status: {}
