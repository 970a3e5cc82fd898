# Alerts. Each has a section in docs/runbook.md. Checked by promtool, and against a loaded cluster, in `make e2e`.
groups:
  - name: weir
    rules:
      - alert: WeirPartitionLeaderless
        # A broker that is cut off knows no leaders. It counts only if its cluster has no majority at all.
        expr: >-
          max by (namespace, pod) (weir_partitions_leaderless unless on (namespace, pod, instance)
          (label_replace(weir_in_majority == 0, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+")
          and on (namespace, weir_cluster) label_replace(weir_in_majority == 1, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Weir partition has no leader"
          description: "{{ $labels.pod }} holds {{ $value }} partitions without a leader. They neither accept nor deliver records."
          runbook_url: docs/runbook.md#weirpartitionleaderless
      - alert: WeirPartitionUnderReplicated
        expr: sum by (namespace, pod) (weir_partitions_under_replicated) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir partition is under-replicated"
          description: "{{ $value }} partitions led by {{ $labels.pod }} have lacked a replica for ten minutes."
          runbook_url: docs/runbook.md#weirpartitionunderreplicated
      - alert: WeirBrokerDown
        # A pod that does not run is not a target, so the metadata gives the number of brokers. After a scale-down the remaining
        # brokers know it. Once no broker has reported it for ten minutes, the targets are counted.
        # Only the chart's PodMonitor adds the label weir_cluster. With other scrapers, the pod's name tells the cluster.
        # A cluster is left out if it is hibernated, or if the operator knew it and no longer does.
        expr: >-
          ((min by (namespace, weir_cluster) (label_replace(last_over_time(weir_cluster_brokers[10m]), "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
          or count by (namespace, weir_cluster) (up{weir_cluster!=""}))
          - (sum by (namespace, weir_cluster) (up{weir_cluster!=""})
          or count by (namespace, weir_cluster) (label_replace(weir_cluster_brokers, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
          or 0 * min by (namespace, weir_cluster) (label_replace(last_over_time(weir_cluster_brokers[10m]), "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+")))
          unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1
          or (last_over_time(weir_operator_cluster_hibernated[20m]) unless on (cluster_namespace, cluster) weir_operator_cluster_hibernated)
          and on (namespace) (weir_operator_leader + weir_operator_ready == 2),
          "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Weir broker is down"
          description: "{{ $value }} brokers of {{ $labels.namespace }}/{{ $labels.weir_cluster }} do not respond to Prometheus."
          runbook_url: docs/runbook.md#weirbrokerdown
      - alert: WeirBrokerCutOff
        expr: max by (namespace, pod) (weir_in_majority) < 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Weir broker is cut off"
          description: "{{ $labels.pod }} runs, but has had no contact with a majority of the brokers for two minutes."
          runbook_url: docs/runbook.md#weirbrokercutoff
      - alert: WeirClusterDown
        # This needs no operator, which may be down as well. After 15 minutes, WeirClusterNotReady continues.
        # A cluster that wakes has ten minutes to start.
        expr: >-
          ((count by (namespace, weir_cluster) (label_replace(weir_cluster_brokers, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
          or 0 * min by (namespace, weir_cluster) (label_replace(last_over_time(weir_cluster_brokers[15m]), "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+")))
          unless on (namespace, weir_cluster) label_replace(label_replace(max_over_time(weir_operator_cluster_hibernated[10m]) == 1
          or (last_over_time(weir_operator_cluster_hibernated[20m]) unless on (cluster_namespace, cluster) weir_operator_cluster_hibernated)
          and on (namespace) (weir_operator_leader + weir_operator_ready == 2),
          "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) < 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Weir cluster is down"
          description: "No broker of {{ $labels.namespace }}/{{ $labels.weir_cluster }} responds to Prometheus."
          runbook_url: docs/runbook.md#weirclusterdown
      - alert: WeirClusterNotReady
        # The operator reports this even if the cluster has no pods left. One of version 0.3.0 or earlier only counts clusters.
        expr: >-
          max by (namespace, weir_cluster) (label_replace(label_replace(
          weir_operator_condition{kind="StreamCluster", type="Ready", status!="True", reason!~"Hibernating|Hibernated"},
          "namespace", "$1", "resource_namespace", "(.+)"), "weir_cluster", "$1", "name", "(.+)")) > 0
          or (max by (namespace) (weir_operator_resources{kind="StreamCluster", ready="false"}) > 0
          unless on (namespace) weir_operator_condition)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Weir cluster is not ready"
          description: "{{ $labels.namespace }}/{{ $labels.weir_cluster }} has not been ready for ten minutes: no broker responds, or partitions have no leader."
          runbook_url: docs/runbook.md#weirclusternotready
      - alert: WeirClusterStalled
        expr: >-
          max by (namespace, weir_cluster, reason) (label_replace(label_replace(
          weir_operator_condition{kind="StreamCluster", type=~"Reconciling|Stalled", needs_action="true"},
          "namespace", "$1", "resource_namespace", "(.+)"), "weir_cluster", "$1", "name", "(.+)")) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "Weir cluster does not reach its spec"
          description: "{{ $labels.namespace }}/{{ $labels.weir_cluster }} has had the fault {{ $labels.reason }} for three minutes."
          runbook_url: docs/runbook.md#weirclusterstalled
      - alert: WeirCriticalFinding
        # A cluster that starts is unreachable for a while. WeirClusterDown and WeirClusterNotReady allow for that.
        expr: >-
          max by (namespace, weir_cluster, reason) (label_replace(label_replace(
          weir_operator_findings{severity="critical", reason!="Unreachable"},
          "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Weir cluster refuses or does not deliver messages"
          description: "{{ $labels.namespace }}/{{ $labels.weir_cluster }} has had the finding {{ $labels.reason }} for two minutes."
          runbook_url: docs/runbook.md#weircriticalfinding
      - alert: WeirWarningFinding
        # Some broker is missing throughout a healthy roll. Missing replicas and faults of the spec have their own alerts.
        # So has a missing broker, unless its pod responds to Prometheus.
        expr: >-
          max by (namespace, weir_cluster, reason) (label_replace(label_replace(
          weir_operator_findings{severity="warning", kind!="spec", reason!~"BrokerDown|AddressUnreachable|UnderReplicated|MetadataUnderReplicated"},
          "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")
          or label_replace(label_replace(weir_operator_findings{severity="warning", reason=~"BrokerDown|AddressUnreachable"},
          "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")
          unless on (namespace, weir_cluster) (ALERTS{alertname="WeirBrokerDown"} or label_replace(label_replace(
          weir_operator_condition{kind="StreamCluster", type="Progressing", reason=~"Rolling|Forming"},
          "namespace", "$1", "resource_namespace", "(.+)"), "weir_cluster", "$1", "name", "(.+)"))) > 0
        for: 4m
        labels:
          severity: warning
        annotations:
          summary: "Weir cluster is at risk"
          description: "{{ $labels.namespace }}/{{ $labels.weir_cluster }} has had the finding {{ $labels.reason }} for four minutes."
          runbook_url: docs/runbook.md#weirwarningfinding
      - alert: WeirResourceNotReady
        # The namespace is that of the resources. Faults of their cluster have their own alerts, and an expiry is intended.
        expr: >-
          count by (namespace, kind, reason) (max by (namespace, kind, name, reason) (label_replace(
          weir_operator_condition{kind!="StreamCluster", type="Ready", status!="True", needs_action="true", reason!~"ClusterNotReady|ClusterUnreachable|Leaderless|Expired"},
          "namespace", "$1", "resource_namespace", "(.+)"))) > 0
        for: 4m
        labels:
          severity: warning
        annotations:
          summary: "Weir resources are not ready"
          description: '{{ $value }} resources of the kind {{ $labels.kind }} in {{ $labels.namespace }} are not ready: {{ or $labels.reason "they have no status" }}.'
          runbook_url: docs/runbook.md#weirresourcenotready
      - alert: WeirReplicaDamaged
        # Damage that a start finds is counted before the first scrape, so it shows no increase.
        expr: ((weir_damaged_replicas_total unless weir_damaged_replicas_total offset 1h) or increase(weir_damaged_replicas_total[1h]) or weir_store_damaged) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Weir broker found damaged data"
          description: "{{ $labels.pod }} found corrupt or unreadable data. Its disk may be failing."
          runbook_url: docs/runbook.md#weirreplicadamaged
      - alert: WeirRecordsUnrepaired
        expr: weir_unrepaired_entries > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Weir cannot repair damaged records"
          description: "{{ $labels.pod }} has {{ $value }} damaged entries that no other replica has supplied."
          runbook_url: docs/runbook.md#weirrecordsunrepaired
      - alert: WeirScrubOverdue
        expr: weir_scrub_age_seconds > 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir broker has not checked all its data for a week"
          description: "The scrub of {{ $labels.pod }} is late, so damage of old records may go unnoticed."
          runbook_url: docs/runbook.md#weirscruboverdue
      - alert: WeirUndecodableBatches
        expr: sum by (namespace, pod) (increase(weir_undecodable_batches_total[1h])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Weir records cannot be decoded"
          description: "{{ $labels.pod }} found batches whose records cannot be decoded. Readers skip them. The broker logs one batch per minute for each subscription."
          runbook_url: docs/runbook.md#weirundecodablebatches
      - alert: WeirMessagesUnfiltered
        # A backlog is counted before the first scrape of its series, so it shows no increase.
        expr: sum by (namespace, subscription) ((weir_unfiltered_messages_total unless weir_unfiltered_messages_total offset 1h) or increase(weir_unfiltered_messages_total[1h])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Weir messages are delivered unfiltered"
          description: 'Evaluating the filter of {{ $labels.subscription }} could cost too much for {{ printf "%.0f" $value }} messages. Its consumers receive them unfiltered.'
          runbook_url: docs/runbook.md#weirmessagesunfiltered
      - alert: WeirScheduledRefused
        expr: sum by (namespace, pod) (increase(weir_scheduled_refused_total[1h])) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Weir cannot publish a scheduled message"
          description: "Topics refuse messages that were scheduled for them. {{ $labels.pod }} retains the messages and logs the reason."
          runbook_url: docs/runbook.md#weirscheduledrefused
      - alert: WeirDiskAlmostFull
        expr: 1 - weir_disk_free_bytes / weir_disk_size_bytes > 0.85
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Weir disk is almost full"
          description: "The disk of {{ $labels.pod }} is {{ $value | humanizePercentage }} full."
          runbook_url: docs/runbook.md#weirdiskalmostfull
      - alert: WeirDiskFillsSoon
        expr: (weir_disk_size_bytes - predict_linear(weir_disk_free_bytes[1h], 86400)) / weir_disk_size_bytes > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Weir disk will be full within a day"
          description: "At this rate the disk of {{ $labels.pod }} will be full within a day."
          runbook_url: docs/runbook.md#weirdiskfillssoon
      - alert: WeirSyncSlow
        expr: histogram_quantile(0.99, sum by (namespace, pod, le) (rate(weir_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir disk syncs are slow"
          description: "A sync on {{ $labels.pod }} takes {{ $value | humanizeDuration }} (p99). Publishers wait for it."
          runbook_url: docs/runbook.md#weirsyncslow
      - alert: WeirPublishSlow
        expr: histogram_quantile(0.99, sum by (namespace, pod, le) (rate(weir_publish_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir publishing is slow"
          description: "Publishing takes {{ $value | humanizeDuration }} (p99) at {{ $labels.pod }}."
          runbook_url: docs/runbook.md#weirpublishslow
      # Burn rates for two objectives: 99.9% of publishes succeed, and 99% take at most 50 ms. The long window decides, and the short one
      # ends the alert. A cluster counts as having at least 0.1 publishes a second, so that a single failure alerts nobody.
      - alert: WeirPublishFailuresBurnFast
        expr: >-
          (sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome="failed"}[5m]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome!="refused"}[5m])), 0.1)
          * (sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome="failed"}[1h]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome!="refused"}[1h])), 0.1) > bool 0.0144)
          unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1, "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) > 0.0144
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Weir publishes fail"
          description: '{{ $value | humanizePercentage }} of the publishes to cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} fail. The error budget of 30 days lasts about 2 days or less.'
          runbook_url: docs/runbook.md#weirpublishfailuresburnfast
      - alert: WeirPublishFailuresBurnSlowly
        expr: >-
          (sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome="failed"}[30m]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome!="refused"}[30m])), 0.1)
          * (sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome="failed"}[6h]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publishes_total{outcome!="refused"}[6h])), 0.1) > bool 0.006)
          unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1, "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) > 0.006
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir publishes keep failing"
          description: '{{ $value | humanizePercentage }} of the publishes to cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} fail. The error budget of 30 days lasts about 5 days or less.'
          runbook_url: docs/runbook.md#weirpublishfailuresburnslowly
      - alert: WeirPublishLatencyBurnsFast
        expr: >-
          (sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[5m]) - ignoring (le) rate(weir_publish_seconds_bucket{le="0.05"}[5m]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[5m])), 0.1)
          * (sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[1h]) - ignoring (le) rate(weir_publish_seconds_bucket{le="0.05"}[1h]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[1h])), 0.1) > bool 0.144)
          unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1, "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) > 0.144
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir publishes miss their latency objective"
          description: '{{ $value | humanizePercentage }} of the publishes to cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} take over 50 ms. The error budget of 30 days lasts about 2 days or less.'
          runbook_url: docs/runbook.md#weirpublishlatencyburnsfast
      - alert: WeirPublishLatencyBurnsSlowly
        expr: >-
          (sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[30m]) - ignoring (le) rate(weir_publish_seconds_bucket{le="0.05"}[30m]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[30m])), 0.1)
          * (sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[6h]) - ignoring (le) rate(weir_publish_seconds_bucket{le="0.05"}[6h]))
          / clamp_min(sum by (namespace, weir_cluster) (rate(weir_publish_seconds_count[6h])), 0.1) > bool 0.06)
          unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1, "namespace", "$1", "cluster_namespace", "(.+)"), "weir_cluster", "$1", "cluster", "(.+)")) > 0.06
        for: 30m
        labels:
          severity: info
        annotations:
          summary: "Weir publishes keep missing their latency objective"
          description: '{{ $value | humanizePercentage }} of the publishes to cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} take over 50 ms. The error budget of 30 days lasts about 5 days or less.'
          runbook_url: docs/runbook.md#weirpublishlatencyburnsslowly
      - alert: WeirSubscriptionBehind
        expr: max by (namespace, subscription) (weir_subscription_oldest_unacked_seconds) > 900
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir subscription is behind"
          description: "{{ $labels.subscription }} is {{ $value | humanizeDuration }} behind; its topic's records are kept until it acknowledges them."
          runbook_url: docs/runbook.md#weirsubscriptionbehind
      - alert: WeirSubscriptionHasNoConsumers
        expr: sum by (namespace, subscription) (weir_subscription_backlog_messages) * (sum by (namespace, subscription) (weir_subscription_consumers) == bool 0) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir subscription has a backlog and no consumers"
          description: "{{ $labels.subscription }} has had no consumers for 15 minutes. Its topic keeps all records that it has not acknowledged."
          runbook_url: docs/runbook.md#weirsubscriptionhasnoconsumers
      - alert: WeirSubscriptionBacklogFull
        expr: max by (namespace, subscription) (weir_subscription_backlog_full) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir subscription has reached its backlog quota"
          description: "The backlog of {{ $labels.subscription }} is nearly full. Beyond its quota, publishes are refused or old messages are removed."
          runbook_url: docs/runbook.md#weirsubscriptionbacklogfull
      - alert: WeirSubscriptionDropsMessages
        expr: sum by (namespace, subscription) (increase(weir_subscription_dropped_messages_total{reason=~"maxlen|unused"}[1h])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Weir subscription has lost messages"
          description: "{{ $labels.subscription }} has lost messages in the last hour, because its backlog was full or it has expired."
          runbook_url: docs/runbook.md#weirsubscriptiondropsmessages
      - alert: WeirConsumerGroupBehind
        expr: max by (namespace, group, topic) (weir_group_lag_seconds) * on (namespace, group) group_left () (max by (namespace, group) (weir_group_members) > bool 0) > 900
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir consumer group is behind"
          description: "{{ $labels.group }} has members and is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}; retention may remove records before it reads them."
          runbook_url: docs/runbook.md#weirconsumergroupbehind
      - alert: WeirTransactionUnconfirmed
        expr: max by (namespace, pod) (weir_transaction_unconfirmed_seconds) > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Weir cannot complete a transaction"
          description: "A coordinator on {{ $labels.pod }} has waited {{ $value | humanizeDuration }} for a partition or a consumer group to confirm a transaction."
          runbook_url: docs/runbook.md#weirtransactionunconfirmed
      - alert: WeirHalfMessagesParked
        expr: sum by (namespace, weir_cluster) (weir_half_messages{state="parked"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir has parked half messages"
          description: '{{ $value }} half messages in cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} are undecided, and no producer is asked about them any more.'
          runbook_url: docs/runbook.md#weirhalfmessagesparked
      - alert: WeirHalfMessageUndecided
        # Kafka's transactions end within an hour by default. The longest series of checks ends after 41 hours, if a producer takes them.
        expr: max by (namespace, weir_cluster) (weir_transaction_oldest_seconds) > 48 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir half message has been undecided for days"
          description: 'A half message in cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} has waited {{ $value | humanizeDuration }} for its decision.'
          runbook_url: docs/runbook.md#weirhalfmessageundecided
      - alert: WeirClientsThrottled
        expr: max by (namespace, quota) (rate(weir_throttled_seconds_total[5m])) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir clients wait for a quota"
          description: "Clients have waited for a quota of the kind {{ $labels.quota }} for most of the last 15 minutes."
          runbook_url: docs/runbook.md#weirclientsthrottled
      - alert: WeirDeadLetterTopicMissing
        expr: max by (namespace, subscription) (weir_subscription_dead_letter_topic_missing) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir dead-letter topic does not exist"
          description: "The dead-letter topic of {{ $labels.subscription }} does not exist. Messages that fail too often remain in their topic."
          runbook_url: docs/runbook.md#weirdeadlettertopicmissing
      - alert: WeirDeadLettersStay
        expr: sum by (namespace, topic) (increase(weir_dead_letters_total{outcome="failed"}[10m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir dead letters cannot be moved"
          description: "Messages of {{ $labels.topic }} failed too often, and their dead-letter topic does not exist or refuses them."
          runbook_url: docs/runbook.md#weirdeadlettersstay
      - alert: WeirVolumesRolledBack
        expr: max by (namespace) (weir_rolled_back_volumes) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Weir volume was rolled back"
          description: "{{ $value }} brokers were started with an older copy of their volume. They neither vote nor append with it."
          runbook_url: docs/runbook.md#weirvolumesrolledback
      - alert: WeirCommittedLogLost
        expr: increase(weir_committed_log_lost_total[1h]) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Weir leader lacks acknowledged records"
          description: "{{ $labels.pod }} found a replica that has committed records which the leader of its partition does not have."
          runbook_url: docs/runbook.md#weircommittedloglost
      - alert: WeirClockSkew
        expr: max by (namespace, pod) (abs(weir_clock_offset_seconds)) > 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Weir broker clocks differ"
          description: "A clock differs from that of {{ $labels.pod }} by {{ $value | humanizeDuration }}."
          runbook_url: docs/runbook.md#weirclockskew
      - alert: WeirCertificateNotRenewed
        expr: max by (namespace, pod, listener) ((time() - weir_tls_not_before_seconds) / (weir_tls_not_after_seconds - weir_tls_not_before_seconds)) > 0.75
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir certificate was not renewed"
          description: "The certificate {{ $labels.listener }} of {{ $labels.pod }} has used three quarters of its lifetime."
          runbook_url: docs/runbook.md#weircertificatenotrenewed
      - alert: WeirCertificateExpiresSoon
        expr: min by (namespace, pod, listener) ((weir_tls_not_after_seconds - time()) / clamp_max((weir_tls_not_after_seconds - weir_tls_not_before_seconds) / 8, 259200)) < 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Weir certificate expires soon"
          description: "The certificate {{ $labels.listener }} of {{ $labels.pod }} has expired, or expires within three days."
          runbook_url: docs/runbook.md#weircertificateexpiressoon
      - alert: WeirTlsReloadFails
        expr: sum by (namespace, pod) (increase(weir_tls_reload_failures_total[3m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir broker refuses new certificates or settings"
          description: "{{ $labels.pod }} could not load changed files, and kept the previous ones."
          runbook_url: docs/runbook.md#weirtlsreloadfails
      - alert: WeirTlsHandshakesFail
        expr: sum by (namespace, weir_cluster) (rate(weir_tls_handshake_failures_total[5m])) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir TLS handshakes fail"
          description: 'More than one handshake a second has failed in cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} for 15 minutes.'
          runbook_url: docs/runbook.md#weirtlshandshakesfail
      - alert: WeirAuthenticationFails
        expr: sum by (namespace, weir_cluster) (rate(weir_authentication_total{result="failed"}[5m])) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir refuses credentials"
          description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} has refused credentials for 15 minutes.'
          runbook_url: docs/runbook.md#weirauthenticationfails
      - alert: WeirExpiredTokensAccepted
        expr: sum by (namespace, weir_cluster) (increase(weir_authentication_total{result="grace"}[30m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Weir accepts expired tokens"
          description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} accepts expired tokens because the API server or the operator is unavailable.'
          runbook_url: docs/runbook.md#weirexpiredtokensaccepted
      - alert: WeirAccessDenied
        expr: sum by (namespace, weir_cluster) (rate(weir_authorization_denied_total[5m])) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Weir denies requests"
          description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} has denied requests without a grant for 15 minutes.'
          runbook_url: docs/runbook.md#weiraccessdenied
      - alert: WeirAccessWouldBeDenied
        expr: sum by (namespace, weir_cluster) (rate(weir_access_would_deny_total[30m])) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Weir serves requests without a grant"
          description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} is in mode Audit, and serves requests that mode Enforce would deny.'
          runbook_url: docs/runbook.md#weiraccesswouldbedenied
      - alert: WeirRevocationsDropped
        expr: max by (namespace, weir_cluster) (increase(weir_revocations_dropped_total[30m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Weir has dropped revocations"
          description: 'The revocation list of cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} is full.'
          runbook_url: docs/runbook.md#weirrevocationsdropped
      - alert: WeirDiskSlow
        expr: max by (namespace, pod) (weir_disk_slow) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Weir disk is much slower than the others"
          description: "Syncs on {{ $labels.pod }} take ten times as long as on other brokers. It leads no partition until its disk recovers."
          runbook_url: docs/runbook.md#weirdiskslow
      - alert: WeirReplicaDoesNotCatchUp
        expr: max by (namespace, topic, partition) (weir_partition_slowed_percent) >= 30
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir replica is not catching up"
          description: "Publishers of {{ if $labels.partition }}{{ $labels.topic }}/{{ $labels.partition }}{{ else }}a folded topic{{ end }} have been throttled by {{ $value }}% for ten minutes, and a replica is still far behind."
          runbook_url: docs/runbook.md#weirreplicadoesnotcatchup
      - alert: WeirArchivePointTooOld
        # Only the controller reports the age, so the labels leave out its pod.
        expr: >-
          max by (namespace, weir_cluster) (label_replace(weir_archive_point_age_seconds{exact="false"}, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
          > 60 + 3 * max by (namespace, weir_cluster) (label_replace(weir_archive_interval_seconds, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Weir archive has no recent point"
          description: "Cluster {{ $labels.weir_cluster }} has written no point for {{ $value | humanizeDuration }}. Later records are only on its disks."
          runbook_url: docs/runbook.md#weirarchivepointtooold
      - alert: WeirArchiveExactPointTooOld
        # The difference stops growing while there are no points at all, which is the alert above.
        expr: >-
          max by (namespace, weir_cluster) (label_replace(
          weir_archive_point_age_seconds{exact="true"} - ignoring (exact) weir_archive_point_age_seconds{exact="false"}, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
          > 900 + 3 * max by (namespace, weir_cluster) (label_replace(weir_archive_interval_seconds, "weir_cluster", "$1", "pod", "(.+)-broker-[0-9]+"))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir archive has no recent exact point"
          description: "The points of cluster {{ $labels.weir_cluster }} have been inexact for {{ $value | humanizeDuration }}. They may lack partitions or tear transactions."
          runbook_url: docs/runbook.md#weirarchiveexactpointtooold
      - alert: WeirArchiveDamaged
        expr: ((weir_archive_damaged_total unless weir_archive_damaged_total offset 1h) or increase(weir_archive_damaged_total[1h])) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Weir archive is damaged"
          description: "{{ $labels.pod }} found a corrupt or missing object in the bucket."
          runbook_url: docs/runbook.md#weirarchivedamaged
      - alert: WeirOperatorNotReconciling
        expr: max by (namespace) (weir_operator_leader) < 1 or absent(weir_operator_leader)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Weir operator has no leader"
          description: "No replica of the operator has held the lease for five minutes. Changes of resources are not applied."
          runbook_url: docs/runbook.md#weiroperatornotreconciling
      - alert: WeirUninstallUnfinished
        expr: max by (namespace) (weir_operator_uninstalling) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "Weir's uninstallation has not finished"
          description: "The Job of helm uninstall in {{ $labels.namespace }} has failed or cannot run. Helm may refuse upgrades."
          runbook_url: docs/runbook.md#weiruninstallunfinished
      - alert: WeirBackupTooOld
        expr: >-
          (time() - max by (namespace) (kube_cronjob_status_last_successful_time{cronjob="weir-backup"} or kube_cronjob_created{cronjob="weir-backup"})
          unless on (namespace) label_replace(weir_operator_cluster_hibernated{cluster="default"} == 1, "namespace", "$1", "cluster_namespace", "(.+)")) > 26 * 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Weir has no recent backup"
          description: "The CronJob weir-backup in {{ $labels.namespace }} has not succeeded for more than 26 hours."
          runbook_url: docs/runbook.md#weirbackuptooold
