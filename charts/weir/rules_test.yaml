# Test cases of rules.yaml for `promtool test rules`: states that fire an alert, and similar ones that do not.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  # burn rates: shop burns fast until minute 100, and bank slowly; quiet has one failure in few publishes, burst fails for one minute,
  # the clients of refused are at fault, and asleep is hibernated
  - interval: 1m
    input_series:
      - {series: 'weir_publishes_total{namespace="shop", weir_cluster="default", outcome="ok"}', values: '0+950x200'}
      - {series: 'weir_publishes_total{namespace="shop", weir_cluster="default", outcome="failed"}', values: '0+50x100 5000x100'}
      - {series: 'weir_publishes_total{namespace="bank", weir_cluster="default", outcome="ok"}', values: '0+990x200'}
      - {series: 'weir_publishes_total{namespace="bank", weir_cluster="default", outcome="failed"}', values: '0+10x200'}
      - {series: 'weir_publishes_total{namespace="quiet", weir_cluster="default", outcome="ok"}', values: '0x75 1x125'}
      - {series: 'weir_publishes_total{namespace="quiet", weir_cluster="default", outcome="failed"}', values: '0x75 1x125'}
      - {series: 'weir_publishes_total{namespace="burst", weir_cluster="default", outcome="ok"}', values: '0+1000x200'}
      - {series: 'weir_publishes_total{namespace="burst", weir_cluster="default", outcome="failed"}', values: '0x75 300x125'}
      - {series: 'weir_publishes_total{namespace="asleep", weir_cluster="default", outcome="ok"}', values: '0+950x200'}
      - {series: 'weir_publishes_total{namespace="asleep", weir_cluster="default", outcome="failed"}', values: '0+50x200'}
      - {series: 'weir_publishes_total{namespace="refused", weir_cluster="default", outcome="ok"}', values: '0+10x200'}
      - {series: 'weir_publishes_total{namespace="refused", weir_cluster="default", outcome="failed"}', values: '0x200'}
      - {series: 'weir_publishes_total{namespace="refused", weir_cluster="default", outcome="refused"}', values: '0+1000x200'}
      - {series: 'weir_operator_cluster_hibernated{cluster_namespace="asleep", cluster="default"}', values: '1x200'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirPublishFailuresBurnFast
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir publishes fail"
              description: "5% of the publishes to cluster default fail. The error budget of 30 days lasts about 2 days or less."
              runbook_url: docs/runbook.md#weirpublishfailuresburnfast
      - {eval_time: 110m, alertname: WeirPublishFailuresBurnFast}
      - eval_time: 180m
        alertname: WeirPublishFailuresBurnSlowly
        exp_alerts:
          - exp_labels: {severity: warning, namespace: bank, weir_cluster: default}
            exp_annotations:
              summary: "Weir publishes keep failing"
              description: "1% of the publishes to cluster default fail. The error budget of 30 days lasts about 5 days or less."
              runbook_url: docs/runbook.md#weirpublishfailuresburnslowly
  - interval: 1m
    input_series:
      - {series: 'weir_publish_seconds_count{namespace="shop", weir_cluster="default"}', values: '0+1000x200'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", weir_cluster="default", le="0.05"}', values: '0+500x100 51000+1000x100'}
      - {series: 'weir_publish_seconds_count{namespace="bank", weir_cluster="default"}', values: '0+1000x200'}
      - {series: 'weir_publish_seconds_bucket{namespace="bank", weir_cluster="default", le="0.05"}', values: '0+900x200'}
      - {series: 'weir_publish_seconds_count{namespace="good", weir_cluster="default"}', values: '0+1000x200'}
      - {series: 'weir_publish_seconds_bucket{namespace="good", weir_cluster="default", le="0.05"}', values: '0+990x200'}
      - {series: 'weir_publish_seconds_count{namespace="asleep", weir_cluster="default"}', values: '0+1000x200'}
      - {series: 'weir_publish_seconds_bucket{namespace="asleep", weir_cluster="default", le="0.05"}', values: '0+500x200'}
      # a broker of version 0.1.0 has no bucket for 50 ms
      - {series: 'weir_publish_seconds_count{namespace="old", weir_cluster="default"}', values: '0+1000x200'}
      - {series: 'weir_operator_cluster_hibernated{cluster_namespace="asleep", cluster="default"}', values: '1x200'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirPublishLatencyBurnsFast
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir publishes miss their latency objective"
              description: "50% of the publishes to cluster default take over 50 ms. The error budget of 30 days lasts about 2 days or less."
              runbook_url: docs/runbook.md#weirpublishlatencyburnsfast
      - {eval_time: 110m, alertname: WeirPublishLatencyBurnsFast}
      - eval_time: 180m
        alertname: WeirPublishLatencyBurnsSlowly
        exp_alerts:
          - exp_labels: {severity: info, namespace: bank, weir_cluster: default}
            exp_annotations:
              summary: "Weir publishes keep missing their latency objective"
              description: "10% of the publishes to cluster default take over 50 ms. The error budget of 30 days lasts about 5 days or less."
              runbook_url: docs/runbook.md#weirpublishlatencyburnsslowly
  # folded topics have no label partition
  - interval: 1m
    input_series:
      - {series: 'weir_partition_slowed_percent{namespace="shop", topic="other"}', values: '30x30'}
      - {series: 'weir_subscription_oldest_unacked_seconds{namespace="shop", subscription="shop/mail", topic="other"}', values: '1800x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: WeirReplicaDoesNotCatchUp
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, topic: other}
            exp_annotations:
              summary: "Weir replica is not catching up"
              description: "Publishers of a folded topic have been throttled by 30% for ten minutes, and a replica is still far behind."
              runbook_url: docs/runbook.md#weirreplicadoesnotcatchup
      - eval_time: 25m
        alertname: WeirSubscriptionBehind
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/mail}
            exp_annotations:
              summary: "Weir subscription is behind"
              description: "shop/mail is 30m 0s behind; its topic's records are kept until it acknowledges them."
              runbook_url: docs/runbook.md#weirsubscriptionbehind
  # security: in each case, the second certificate or cluster is healthy
  - interval: 1m
    input_series:
      - {series: 'weir_tls_not_after_seconds{namespace="shop", pod="default-broker-0", listener="grpc"}', values: '1728000+0x90'}
      - {series: 'weir_tls_not_before_seconds{namespace="shop", pod="default-broker-0", listener="grpc"}', values: '-6048000+0x90'}
      - {series: 'weir_tls_not_after_seconds{namespace="shop", pod="default-broker-0", listener="good"}', values: '2592000+0x90'}
      - {series: 'weir_tls_not_before_seconds{namespace="shop", pod="default-broker-0", listener="good"}', values: '-5184000+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirCertificateNotRenewed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0, listener: grpc}
            exp_annotations:
              summary: "Weir certificate was not renewed"
              description: "The certificate grpc of default-broker-0 has used three quarters of its lifetime."
              runbook_url: docs/runbook.md#weircertificatenotrenewed
  - interval: 1m
    input_series:
      - {series: 'weir_tls_not_after_seconds{namespace="shop", pod="default-broker-0", listener="grpc"}', values: '172800+0x90'}
      - {series: 'weir_tls_not_before_seconds{namespace="shop", pod="default-broker-0", listener="grpc"}', values: '-2419200+0x90'}
      - {series: 'weir_tls_not_after_seconds{namespace="shop", pod="default-broker-0", listener="good"}', values: '172800+0x90'}
      - {series: 'weir_tls_not_before_seconds{namespace="shop", pod="default-broker-0", listener="good"}', values: '-86400+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirCertificateExpiresSoon
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, pod: default-broker-0, listener: grpc}
            exp_annotations:
              summary: "Weir certificate expires soon"
              description: "The certificate grpc of default-broker-0 has expired, or expires within three days."
              runbook_url: docs/runbook.md#weircertificateexpiressoon
  - interval: 1m
    input_series:
      - {series: 'weir_tls_reload_failures_total{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '0+60x90'}
      - {series: 'weir_tls_reload_failures_total{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '5+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirTlsReloadFails
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir broker refuses new certificates or settings"
              description: "default-broker-0 could not load changed files, and kept the previous ones."
              runbook_url: docs/runbook.md#weirtlsreloadfails
  - interval: 1m
    input_series:
      - {series: 'weir_tls_handshake_failures_total{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '0+120x90'}
      - {series: 'weir_tls_handshake_failures_total{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '0+6x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirTlsHandshakesFail
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir TLS handshakes fail"
              description: "More than one handshake a second has failed in cluster default for 15 minutes."
              runbook_url: docs/runbook.md#weirtlshandshakesfail
  - interval: 1m
    input_series:
      - {series: 'weir_authentication_total{namespace="shop", pod="default-broker-0", weir_cluster="default", result="failed"}', values: '0+60x90'}
      - {series: 'weir_authentication_total{namespace="bank", pod="default-broker-0", weir_cluster="default", result="failed"}', values: '5+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirAuthenticationFails
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir refuses credentials"
              description: "Cluster default has refused credentials for 15 minutes."
              runbook_url: docs/runbook.md#weirauthenticationfails
  - interval: 1m
    input_series:
      - {series: 'weir_authentication_total{namespace="shop", pod="default-broker-0", weir_cluster="default", result="grace"}', values: '0+60x90'}
      - {series: 'weir_authentication_total{namespace="bank", pod="default-broker-0", weir_cluster="default", result="grace"}', values: '5+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirExpiredTokensAccepted
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir accepts expired tokens"
              description: "Cluster default accepts expired tokens because the API server or the operator is unavailable."
              runbook_url: docs/runbook.md#weirexpiredtokensaccepted
  - interval: 1m
    input_series:
      - {series: 'weir_authorization_denied_total{namespace="shop", pod="default-broker-0", weir_cluster="default", action="Publish"}', values: '0+60x90'}
      - {series: 'weir_authorization_denied_total{namespace="bank", pod="default-broker-0", weir_cluster="default", action="Publish"}', values: '5+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirAccessDenied
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir denies requests"
              description: "Cluster default has denied requests without a grant for 15 minutes."
              runbook_url: docs/runbook.md#weiraccessdenied
  - interval: 1m
    input_series:
      - {series: 'weir_access_would_deny_total{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '0+60x90'}
      - {series: 'weir_access_would_deny_total{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '5+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirAccessWouldBeDenied
        exp_alerts:
          - exp_labels: {severity: info, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir serves requests without a grant"
              description: "Cluster default is in mode Audit, and serves requests that mode Enforce would deny."
              runbook_url: docs/runbook.md#weiraccesswouldbedenied
  - interval: 1m
    input_series:
      - {series: 'weir_revocations_dropped_total{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '0+60x90'}
      - {series: 'weir_revocations_dropped_total{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '5+0x90'}
    alert_rule_test:
      - eval_time: 80m
        alertname: WeirRevocationsDropped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir has dropped revocations"
              description: "The revocation list of cluster default is full."
              runbook_url: docs/runbook.md#weirrevocationsdropped
  # one of three brokers is no longer a target, and a container of another application with the same name does not answer
  - interval: 1m
    input_series:
      - {series: 'up{namespace="shop", pod="default-broker-0", container="broker", weir_cluster="default"}', values: '1x30'}
      - {series: 'up{namespace="shop", pod="default-broker-1", container="broker", weir_cluster="default"}', values: '1x30'}
      - {series: 'up{namespace="shop", pod="default-broker-2", container="broker", weir_cluster="default"}', values: '1x9 _x20'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '3x30'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-1", weir_cluster="default"}', values: '3x30'}
      - {series: 'up{namespace="other", pod="x", container="broker"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 8m, alertname: WeirBrokerDown}
      - eval_time: 20m
        alertname: WeirBrokerDown
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir broker is down"
              description: "1 brokers of shop/default do not respond to Prometheus."
              runbook_url: docs/runbook.md#weirbrokerdown
  # another scraper, which adds no label weir_cluster: one of two clusters of a namespace loses a broker, and one in another namespace all
  - interval: 1m
    input_series:
      - {series: 'weir_cluster_brokers{namespace="shop", pod="orders-broker-0"}', values: '2x30'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="orders-broker-1"}', values: '2x9 stale'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="logs-broker-0"}', values: '1x30'}
      - {series: 'weir_cluster_brokers{namespace="bank", pod="default-broker-0"}', values: '1x9 stale'}
      - {series: 'up{namespace="shop", pod="pulsar-broker-0"}', values: '0x30'}
      - {series: 'weir_authentication_total{namespace="shop", pod="logs-broker-0", result="failed"}', values: '0+60x30'}
    alert_rule_test:
      - {eval_time: 8m, alertname: WeirBrokerDown}
      - eval_time: 15m
        alertname: WeirBrokerDown
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: orders}
            exp_annotations:
              summary: "Weir broker is down"
              description: "1 brokers of shop/orders do not respond to Prometheus."
              runbook_url: docs/runbook.md#weirbrokerdown
          - exp_labels: {severity: warning, namespace: bank, weir_cluster: default}
            exp_annotations:
              summary: "Weir broker is down"
              description: "1 brokers of bank/default do not respond to Prometheus."
              runbook_url: docs/runbook.md#weirbrokerdown
      - eval_time: 25m
        alertname: WeirAuthenticationFails
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop}
            exp_annotations:
              summary: "Weir refuses credentials"
              description: "Cluster in shop has refused credentials for 15 minutes."
              runbook_url: docs/runbook.md#weirauthenticationfails
  # all brokers are down: the alert lasts after their last metrics are outdated
  - interval: 1m
    input_series:
      - {series: 'up{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '1x9 0x100'}
      - {series: 'up{namespace="shop", pod="default-broker-1", weir_cluster="default"}', values: '1x9 0x100'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '2x9 _x100'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-1", weir_cluster="default"}', values: '2x9 _x100'}
    alert_rule_test:
      - eval_time: 15m
        alertname: WeirBrokerDown
        exp_alerts: &all_down
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir broker is down"
              description: "2 brokers of shop/default do not respond to Prometheus."
              runbook_url: docs/runbook.md#weirbrokerdown
      - {eval_time: 22m, alertname: WeirBrokerDown, exp_alerts: *all_down}
      - {eval_time: 100m, alertname: WeirBrokerDown, exp_alerts: *all_down}
  # all pods are gone, too: only the operator knows the cluster; another cluster starts within ten minutes, and one is hibernated
  - interval: 1m
    input_series:
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="shop", name="default", type="Ready", status="False", reason="Unreachable", needs_action="true"}', values: '_x10 1x4 stale'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="shop", name="default", type="Ready", status="False", reason="Crashed", needs_action="true"}', values: '_x15 1x100'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="new", name="default", type="Ready", status="False", reason="Unreachable", needs_action="true"}', values: '_x10 1x8 stale'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="asleep", name="default", type="Ready", status="False", reason="Hibernated", needs_action="false"}', values: '1x100'}
    alert_rule_test:
      - {eval_time: 18m, alertname: WeirClusterNotReady}
      - eval_time: 21m
        alertname: WeirClusterNotReady
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir cluster is not ready"
              description: "shop/default has not been ready for ten minutes: no broker responds, or partitions have no leader."
              runbook_url: docs/runbook.md#weirclusternotready
  # at minute 10 all brokers of five clusters end: by a failure, without an operator, for a restart, a hibernation and a deletion
  - interval: 1m
    input_series:
      - {series: 'weir_cluster_brokers{namespace="shop", pod="failed-broker-0"}', values: '1x9 stale'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="unmanaged-broker-0"}', values: '1x9 stale'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="restarted-broker-0"}', values: '1x9 stale 1x20'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="asleep-broker-0"}', values: '1x9 stale'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="deleted-broker-0"}', values: '1x9 stale'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="failed"}', values: '0x30'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="restarted"}', values: '0x30'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="asleep"}', values: '0x9 1x20'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="deleted"}', values: '0x8 stale'}
      - {series: 'weir_operator_leader{namespace="weir"}', values: '1x30'}
      - {series: 'weir_operator_ready{namespace="weir"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 11m, alertname: WeirClusterDown}
      - eval_time: 12m
        alertname: WeirClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: failed}
            exp_annotations:
              summary: "Weir cluster is down"
              description: "No broker of shop/failed responds to Prometheus."
              runbook_url: docs/runbook.md#weirclusterdown
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: unmanaged}
            exp_annotations:
              summary: "Weir cluster is down"
              description: "No broker of shop/unmanaged responds to Prometheus."
              runbook_url: docs/runbook.md#weirclusterdown
      - eval_time: 22m
        alertname: WeirClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: failed}
            exp_annotations:
              summary: "Weir cluster is down"
              description: "No broker of shop/failed responds to Prometheus."
              runbook_url: docs/runbook.md#weirclusterdown
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: unmanaged}
            exp_annotations:
              summary: "Weir cluster is down"
              description: "No broker of shop/unmanaged responds to Prometheus."
              runbook_url: docs/runbook.md#weirclusterdown
      - eval_time: 15m
        alertname: WeirBrokerDown
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: failed}
            exp_annotations:
              summary: "Weir broker is down"
              description: "1 brokers of shop/failed do not respond to Prometheus."
              runbook_url: docs/runbook.md#weirbrokerdown
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: unmanaged}
            exp_annotations:
              summary: "Weir broker is down"
              description: "1 brokers of shop/unmanaged do not respond to Prometheus."
              runbook_url: docs/runbook.md#weirbrokerdown
  # a cluster wakes at minute 13 and needs five minutes, and an operator of version 0.3.0 counts a cluster that is not ready
  - interval: 1m
    input_series:
      - {series: 'weir_cluster_brokers{namespace="shop", pod="woken-broker-0"}', values: '1x9 stale _x7 1x10'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="woken"}', values: '0x8 1x3 0x15'}
      - {series: 'weir_operator_resources{namespace="old", kind="StreamCluster", ready="false"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 17m, alertname: WeirClusterDown}
      - eval_time: 11m
        alertname: WeirClusterNotReady
        exp_alerts:
          - exp_labels: {severity: critical, namespace: old}
            exp_annotations:
              summary: "Weir cluster is not ready"
              description: "old/ has not been ready for ten minutes: no broker responds, or partitions have no leader."
              runbook_url: docs/runbook.md#weirclusternotready
  # the operator ends with the brokers, which is no deletion
  - interval: 1m
    input_series:
      - {series: 'weir_cluster_brokers{namespace="shop", pod="failed-broker-0"}', values: '1x9 stale'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="failed"}', values: '0x9 stale'}
      - {series: 'weir_operator_leader{namespace="weir"}', values: '1x9 stale'}
      - {series: 'weir_operator_ready{namespace="weir"}', values: '1x9 stale'}
    alert_rule_test:
      - eval_time: 12m
        alertname: WeirClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: failed}
            exp_annotations:
              summary: "Weir cluster is down"
              description: "No broker of shop/failed responds to Prometheus."
              runbook_url: docs/runbook.md#weirclusterdown
  # one broker of "cut" is cut off, "minority" has lost its majority, and a broker of "rolled" restarts
  - interval: 1m
    input_series:
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="cut-broker-0"}', values: '0x20'}
      - {series: 'weir_in_majority{namespace="shop", pod="cut-broker-0"}', values: '1x20'}
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="cut-broker-1"}', values: '6x20'}
      - {series: 'weir_in_majority{namespace="shop", pod="cut-broker-1"}', values: '0x20'}
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="minority-broker-0"}', values: '4x20'}
      - {series: 'weir_in_majority{namespace="shop", pod="minority-broker-0"}', values: '0x20'}
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="rolled-broker-0"}', values: '0x20'}
      - {series: 'weir_in_majority{namespace="shop", pod="rolled-broker-0"}', values: '1x20'}
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="rolled-broker-1"}', values: '0x8 6x1 0x9'}
      - {series: 'weir_in_majority{namespace="shop", pod="rolled-broker-1"}', values: '1x8 0x1 1x9'}
    alert_rule_test:
      - eval_time: 10m
        alertname: WeirPartitionLeaderless
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, pod: minority-broker-0}
            exp_annotations:
              summary: "Weir partition has no leader"
              description: "minority-broker-0 holds 4 partitions without a leader. They neither accept nor deliver records."
              runbook_url: docs/runbook.md#weirpartitionleaderless
      - eval_time: 10m
        alertname: WeirBrokerCutOff
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: cut-broker-1}
            exp_annotations:
              summary: "Weir broker is cut off"
              description: "cut-broker-1 runs, but has had no contact with a majority of the brokers for two minutes."
              runbook_url: docs/runbook.md#weirbrokercutoff
          - exp_labels: {severity: warning, namespace: shop, pod: minority-broker-0}
            exp_annotations:
              summary: "Weir broker is cut off"
              description: "minority-broker-0 runs, but has had no contact with a majority of the brokers for two minutes."
              runbook_url: docs/runbook.md#weirbrokercutoff
  # conditions: a wrong Secret and a long, healthy roll; refused topics, and resources that wait for their cluster
  - interval: 1m
    input_series:
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="shop", name="default", type="Reconciling", status="True", reason="SecretNotFound", needs_action="true"}', values: '1x9 stale'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="shop", name="default", type="Stalled", status="True", reason="SecretNotFound", needs_action="true"}', values: '_x10 1x20'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="bank", name="default", type="Reconciling", status="True", reason="Rolling", needs_action="false"}', values: '1x30'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="bank", name="default", type="Degraded", status="True", reason="UnderReplicated", needs_action="true"}', values: '1x30'}
      - {series: 'weir_operator_condition{namespace="weir", kind="Topic", resource_namespace="shop", name="a", type="Ready", status="False", reason="TooFewBrokers", needs_action="true"}', values: '1x30'}
      - {series: 'weir_operator_condition{namespace="weir", kind="Topic", resource_namespace="shop", name="b", type="Ready", status="False", reason="TooFewBrokers", needs_action="true"}', values: '1x30'}
      - {series: 'weir_operator_condition{namespace="weir", kind="Exchange", resource_namespace="shop", name="a", type="Ready", status="Unknown", reason="", needs_action="true"}', values: '1x30'}
      - {series: 'weir_operator_condition{namespace="weir", kind="Topic", resource_namespace="bank", name="a", type="Ready", status="False", reason="ClusterUnreachable", needs_action="true"}', values: '1x30'}
      - {series: 'weir_operator_condition{namespace="weir", kind="Topic", resource_namespace="bank", name="b", type="Ready", status="False", reason="ClusterHibernated", needs_action="false"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 2m, alertname: WeirClusterStalled}
      - eval_time: 3m
        alertname: WeirClusterStalled
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default, reason: SecretNotFound}
            exp_annotations:
              summary: "Weir cluster does not reach its spec"
              description: "shop/default has had the fault SecretNotFound for three minutes."
              runbook_url: docs/runbook.md#weirclusterstalled
      - eval_time: 11m
        alertname: WeirClusterStalled
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default, reason: SecretNotFound}
            exp_annotations:
              summary: "Weir cluster does not reach its spec"
              description: "shop/default has had the fault SecretNotFound for three minutes."
              runbook_url: docs/runbook.md#weirclusterstalled
      - eval_time: 4m
        alertname: WeirResourceNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, kind: Topic, reason: TooFewBrokers}
            exp_annotations:
              summary: "Weir resources are not ready"
              description: "2 resources of the kind Topic in shop are not ready: TooFewBrokers."
              runbook_url: docs/runbook.md#weirresourcenotready
          - exp_labels: {severity: warning, namespace: shop, kind: Exchange}
            exp_annotations:
              summary: "Weir resources are not ready"
              description: "1 resources of the kind Exchange in shop are not ready: they have no status."
              runbook_url: docs/runbook.md#weirresourcenotready
  # lasting findings, beside a cluster that rolls and one that starts
  - interval: 1m
    input_series:
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="default", severity="critical", kind="cluster", reason="Fenced"}', values: '1x30'}
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="default", severity="warning", kind="cluster", reason="ArchiveInUse"}', values: '1x30'}
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="rolling", severity="warning", kind="broker", reason="BrokerDown"}', values: '1x30'}
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="rolling", severity="warning", kind="cluster", reason="UnderReplicated"}', values: '1x30'}
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="rolling", severity="critical", kind="topic", reason="Leaderless"}', values: '_ 1 stale _x27'}
      - {series: 'weir_operator_condition{namespace="weir", kind="StreamCluster", resource_namespace="shop", name="rolling", type="Progressing", status="True", reason="Rolling", needs_action="false"}', values: '1x20 stale'}
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="stopped", severity="warning", kind="broker", reason="BrokerDown"}', values: '1x30'}
      - {series: 'up{namespace="shop", pod="stopped-broker-0", weir_cluster="stopped"}', values: '0x30'}
      - {series: 'weir_operator_findings{namespace="weir", cluster_namespace="shop", cluster="new", severity="critical", kind="cluster", reason="Unreachable"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 1m, alertname: WeirCriticalFinding}
      - {eval_time: 3m, alertname: WeirWarningFinding}
      - eval_time: 3m
        alertname: WeirCriticalFinding
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, weir_cluster: default, reason: Fenced}
            exp_annotations:
              summary: "Weir cluster refuses or does not deliver messages"
              description: "shop/default has had the finding Fenced for two minutes."
              runbook_url: docs/runbook.md#weircriticalfinding
      - eval_time: 20m
        alertname: WeirWarningFinding
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default, reason: ArchiveInUse}
            exp_annotations:
              summary: "Weir cluster is at risk"
              description: "shop/default has had the finding ArchiveInUse for four minutes."
              runbook_url: docs/runbook.md#weirwarningfinding
      - eval_time: 25m
        alertname: WeirWarningFinding
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default, reason: ArchiveInUse}
            exp_annotations:
              summary: "Weir cluster is at risk"
              description: "shop/default has had the finding ArchiveInUse for four minutes."
              runbook_url: docs/runbook.md#weirwarningfinding
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: rolling, reason: BrokerDown}
            exp_annotations:
              summary: "Weir cluster is at risk"
              description: "shop/rolling has had the finding BrokerDown for four minutes."
              runbook_url: docs/runbook.md#weirwarningfinding
  # after a scale-down: the removed pod had reported two brokers
  - interval: 1m
    input_series:
      - {series: 'up{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '1x30'}
      - {series: 'up{namespace="shop", pod="default-broker-1", weir_cluster="default"}', values: '1x9 _x20'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '2x9 1x20'}
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-1", weir_cluster="default"}', values: '2x9 _x20'}
    alert_rule_test:
      - {eval_time: 14m, alertname: WeirBrokerDown}
      - {eval_time: 25m, alertname: WeirBrokerDown}
  # no replica of the operator leads
  - interval: 1m
    input_series:
      - {series: 'weir_operator_leader{namespace="weir", pod="a"}', values: '1x9 0x20'}
      - {series: 'weir_operator_leader{namespace="weir", pod="b"}', values: '0x11 1x1 0x20'}
    alert_rule_test:
      - {eval_time: 13m, alertname: WeirOperatorNotReconciling}
      - eval_time: 25m
        alertname: WeirOperatorNotReconciling
        exp_alerts:
          - exp_labels: {severity: warning, namespace: weir}
            exp_annotations:
              summary: "Weir operator has no leader"
              description: "No replica of the operator has held the lease for five minutes. Changes of resources are not applied."
              runbook_url: docs/runbook.md#weiroperatornotreconciling
  # an uninstallation fails, and its Job is deleted later
  - interval: 1m
    input_series:
      - {series: 'weir_operator_uninstalling{namespace="weir", pod="a"}', values: '0 1x9 0x5'}
      - {series: 'weir_operator_uninstalling{namespace="weir", pod="b"}', values: '0 1x9 0x5'}
    alert_rule_test:
      - {eval_time: 3m, alertname: WeirUninstallUnfinished}
      - eval_time: 4m
        alertname: WeirUninstallUnfinished
        exp_alerts:
          - exp_labels: {severity: warning, namespace: weir}
            exp_annotations:
              summary: "Weir's uninstallation has not finished"
              description: "The Job of helm uninstall in weir has failed or cannot run. Helm may refuse upgrades."
              runbook_url: docs/runbook.md#weiruninstallunfinished
      - {eval_time: 12m, alertname: WeirUninstallUnfinished}
  # no replica of the operator exists
  - interval: 1m
    input_series:
      - {series: 'weir_operator_leader{namespace="weir", pod="a"}', values: '1x9 _x100'}
    alert_rule_test:
      - {eval_time: 13m, alertname: WeirOperatorNotReconciling}
      - eval_time: 100m
        alertname: WeirOperatorNotReconciling
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Weir operator has no leader"
              description: "No replica of the operator has held the lease for five minutes. Changes of resources are not applied."
              runbook_url: docs/runbook.md#weiroperatornotreconciling
  # one broker does not know a new topic yet; another topic is missing permanently
  - interval: 1m
    input_series:
      - {series: 'weir_subscription_dead_letter_topic_missing{namespace="shop", pod="default-broker-0", subscription="shop/mail"}', values: '1x30'}
      - {series: 'weir_subscription_dead_letter_topic_missing{namespace="shop", pod="default-broker-1", subscription="shop/mail"}', values: '1x30'}
      - {series: 'weir_subscription_dead_letter_topic_missing{namespace="shop", pod="default-broker-1", subscription="shop/new"}', values: '1x3 _x27'}
    alert_rule_test:
      - {eval_time: 4m, alertname: WeirDeadLetterTopicMissing}
      - eval_time: 20m
        alertname: WeirDeadLetterTopicMissing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/mail}
            exp_annotations:
              summary: "Weir dead-letter topic does not exist"
              description: "The dead-letter topic of shop/mail does not exist. Messages that fail too often remain in their topic."
              runbook_url: docs/runbook.md#weirdeadlettertopicmissing
  # the first broker starts with damage that it cannot repair, and its scrub is late
  - interval: 1m
    input_series:
      - {series: 'weir_damaged_replicas_total{pod="default-broker-0", consequence="not_opened"}', values: '_x80 1x20'}
      - {series: 'weir_store_damaged{pod="default-broker-2"}', values: '1x100'}
      - {series: 'weir_unrepaired_entries{pod="default-broker-0"}', values: '_x80 2x20'}
      - {series: 'weir_unrepaired_entries{pod="default-broker-1"}', values: '0x97 2x3'}
      - {series: 'weir_scrub_age_seconds{pod="default-broker-0"}', values: '604800+60x100'}
      - {series: 'weir_scrub_age_seconds{pod="default-broker-1"}', values: '518400+60x100'}
    alert_rule_test:
      - eval_time: 100m
        alertname: WeirReplicaDamaged
        exp_alerts:
          - exp_labels: {severity: warning, pod: default-broker-2}
            exp_annotations:
              summary: "Weir broker found damaged data"
              description: "default-broker-2 found corrupt or unreadable data. Its disk may be failing."
              runbook_url: docs/runbook.md#weirreplicadamaged
          - exp_labels: {severity: warning, consequence: not_opened, pod: default-broker-0}
            exp_annotations:
              summary: "Weir broker found damaged data"
              description: "default-broker-0 found corrupt or unreadable data. Its disk may be failing."
              runbook_url: docs/runbook.md#weirreplicadamaged
      - eval_time: 100m
        alertname: WeirRecordsUnrepaired
        exp_alerts:
          - exp_labels: {severity: critical, pod: default-broker-0}
            exp_annotations:
              summary: "Weir cannot repair damaged records"
              description: "default-broker-0 has 2 damaged entries that no other replica has supplied."
              runbook_url: docs/runbook.md#weirrecordsunrepaired
      - eval_time: 100m
        alertname: WeirScrubOverdue
        exp_alerts:
          - exp_labels: {severity: warning, pod: default-broker-0}
            exp_annotations:
              summary: "Weir broker has not checked all its data for a week"
              description: "The scrub of default-broker-0 is late, so damage of old records may go unnoticed."
              runbook_url: docs/runbook.md#weirscruboverdue
  # the first broker has every other fault; the second one, and other topics and subscriptions, are just below the limits
  - interval: 1m
    input_series:
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="default-broker-0"}', values: '2x100'}
      - {series: 'weir_partitions_leaderless{namespace="shop", pod="default-broker-1"}', values: '0x100'}
      - {series: 'weir_partitions_under_replicated{namespace="shop", pod="default-broker-0"}', values: '3x100'}
      - {series: 'weir_partitions_under_replicated{namespace="shop", pod="default-broker-1"}', values: '0x95 3x5'}
      - {series: 'weir_damaged_replicas_total{namespace="shop", pod="default-broker-0", consequence="quarantined"}', values: '0x60 1x40'}
      - {series: 'weir_damaged_replicas_total{namespace="shop", pod="default-broker-1", consequence="quarantined"}', values: '1x100'}
      - {series: 'weir_undecodable_batches_total{namespace="shop", pod="default-broker-0", outcome="skipped"}', values: '0x60 1x40'}
      - {series: 'weir_undecodable_batches_total{namespace="shop", pod="default-broker-1", outcome="skipped"}', values: '1x100'}
      - {series: 'weir_unfiltered_messages_total{namespace="shop", pod="default-broker-0", subscription="shop/mail"}', values: '_x60 7x40'}
      - {series: 'weir_unfiltered_messages_total{namespace="shop", pod="default-broker-1", subscription="shop/mail"}', values: '7x100'}
      - {series: 'weir_scheduled_refused_total{namespace="shop", pod="default-broker-0"}', values: '0x60 1x40'}
      - {series: 'weir_scheduled_refused_total{namespace="shop", pod="default-broker-1"}', values: '1x100'}
      - {series: 'weir_disk_size_bytes{namespace="shop", pod="default-broker-0"}', values: '1000x100'}
      - {series: 'weir_disk_size_bytes{namespace="shop", pod="default-broker-1"}', values: '1000x100'}
      - {series: 'weir_disk_free_bytes{namespace="shop", pod="default-broker-0"}', values: '200-1x100'}
      - {series: 'weir_disk_free_bytes{namespace="shop", pod="default-broker-1"}', values: '151x100'}
      - {series: 'weir_sync_seconds_bucket{namespace="shop", pod="default-broker-0", le="0.1"}', values: '0x100'}
      - {series: 'weir_sync_seconds_bucket{namespace="shop", pod="default-broker-1", le="0.1"}', values: '0+10x100'}
      - {series: 'weir_sync_seconds_bucket{namespace="shop", pod="default-broker-0", le="0.2"}', values: '0+10x100'}
      - {series: 'weir_sync_seconds_bucket{namespace="shop", pod="default-broker-1", le="0.2"}', values: '0+10x100'}
      - {series: 'weir_sync_seconds_bucket{namespace="shop", pod="default-broker-0", le="+Inf"}', values: '0+10x100'}
      - {series: 'weir_sync_seconds_bucket{namespace="shop", pod="default-broker-1", le="+Inf"}', values: '0+10x100'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", pod="default-broker-0", le="1"}', values: '0x100'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", pod="default-broker-1", le="1"}', values: '0+10x100'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", pod="default-broker-0", le="2"}', values: '0+10x100'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", pod="default-broker-1", le="2"}', values: '0+10x100'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", pod="default-broker-0", le="+Inf"}', values: '0+10x100'}
      - {series: 'weir_publish_seconds_bucket{namespace="shop", pod="default-broker-1", le="+Inf"}', values: '0+10x100'}
      - {series: 'weir_subscription_oldest_unacked_seconds{namespace="shop", pod="default-broker-0", subscription="shop/mail", partition="0"}', values: '1800x100'}
      - {series: 'weir_subscription_oldest_unacked_seconds{namespace="shop", pod="default-broker-0", subscription="shop/quick", partition="0"}', values: '900x100'}
      - {series: 'weir_dead_letters_total{namespace="shop", pod="default-broker-0", topic="shop/orders", outcome="failed"}', values: '0+1x100'}
      - {series: 'weir_dead_letters_total{namespace="shop", pod="default-broker-0", topic="shop/other", outcome="moved"}', values: '0+1x100'}
      - {series: 'weir_rolled_back_volumes{namespace="shop", pod="default-broker-0"}', values: '1x100'}
      - {series: 'weir_rolled_back_volumes{namespace="shop", pod="default-broker-1"}', values: '1x100'}
      - {series: 'weir_committed_log_lost_total{namespace="shop", pod="default-broker-0"}', values: '0x60 1x40'}
      - {series: 'weir_committed_log_lost_total{namespace="shop", pod="default-broker-1"}', values: '1x100'}
      - {series: 'weir_clock_offset_seconds{namespace="shop", pod="default-broker-0", broker="3"}', values: '-90x100'}
      - {series: 'weir_clock_offset_seconds{namespace="shop", pod="default-broker-1", broker="3"}', values: '-1x100'}
      - {series: 'weir_disk_slow{namespace="shop", pod="default-broker-0"}', values: '1x100'}
      - {series: 'weir_disk_slow{namespace="shop", pod="default-broker-1"}', values: '0x100'}
      - {series: 'weir_partition_slowed_percent{namespace="shop", pod="default-broker-0", topic="shop/orders", partition="0"}', values: '30x100'}
      - {series: 'weir_partition_slowed_percent{namespace="shop", pod="default-broker-0", topic="shop/orders", partition="1"}', values: '29x100'}
    alert_rule_test:
      - eval_time: 100m
        alertname: WeirPartitionLeaderless
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir partition has no leader"
              description: "default-broker-0 holds 2 partitions without a leader. They neither accept nor deliver records."
              runbook_url: docs/runbook.md#weirpartitionleaderless
      - eval_time: 100m
        alertname: WeirPartitionUnderReplicated
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir partition is under-replicated"
              description: "3 partitions led by default-broker-0 have lacked a replica for ten minutes."
              runbook_url: docs/runbook.md#weirpartitionunderreplicated
      - eval_time: 100m
        alertname: WeirReplicaDamaged
        exp_alerts:
          - exp_labels: {severity: warning, consequence: quarantined, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir broker found damaged data"
              description: "default-broker-0 found corrupt or unreadable data. Its disk may be failing."
              runbook_url: docs/runbook.md#weirreplicadamaged
      - eval_time: 100m
        alertname: WeirUndecodableBatches
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir records cannot be decoded"
              description: "default-broker-0 found batches whose records cannot be decoded. Readers skip them. The broker logs one batch per minute for each subscription."
              runbook_url: docs/runbook.md#weirundecodablebatches
      - eval_time: 100m
        alertname: WeirMessagesUnfiltered
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/mail}
            exp_annotations:
              summary: "Weir messages are delivered unfiltered"
              description: "Evaluating the filter of shop/mail could cost too much for 7 messages. Its consumers receive them unfiltered."
              runbook_url: docs/runbook.md#weirmessagesunfiltered
      - eval_time: 100m
        alertname: WeirScheduledRefused
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir cannot publish a scheduled message"
              description: "Topics refuse messages that were scheduled for them. default-broker-0 retains the messages and logs the reason."
              runbook_url: docs/runbook.md#weirscheduledrefused
      - eval_time: 100m
        alertname: WeirDiskAlmostFull
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir disk is almost full"
              description: "The disk of default-broker-0 is 90% full."
              runbook_url: docs/runbook.md#weirdiskalmostfull
      - eval_time: 100m
        alertname: WeirDiskFillsSoon
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir disk will be full within a day"
              description: "At this rate the disk of default-broker-0 will be full within a day."
              runbook_url: docs/runbook.md#weirdiskfillssoon
      - eval_time: 100m
        alertname: WeirSyncSlow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir disk syncs are slow"
              description: "A sync on default-broker-0 takes 199ms (p99). Publishers wait for it."
              runbook_url: docs/runbook.md#weirsyncslow
      - eval_time: 100m
        alertname: WeirPublishSlow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir publishing is slow"
              description: "Publishing takes 1.99s (p99) at default-broker-0."
              runbook_url: docs/runbook.md#weirpublishslow
      - eval_time: 100m
        alertname: WeirSubscriptionBehind
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/mail}
            exp_annotations:
              summary: "Weir subscription is behind"
              description: "shop/mail is 30m 0s behind; its topic's records are kept until it acknowledges them."
              runbook_url: docs/runbook.md#weirsubscriptionbehind
      - eval_time: 100m
        alertname: WeirDeadLettersStay
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, topic: shop/orders}
            exp_annotations:
              summary: "Weir dead letters cannot be moved"
              description: "Messages of shop/orders failed too often, and their dead-letter topic does not exist or refuses them."
              runbook_url: docs/runbook.md#weirdeadlettersstay
      - eval_time: 100m
        alertname: WeirVolumesRolledBack
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop}
            exp_annotations:
              summary: "Weir volume was rolled back"
              description: "1 brokers were started with an older copy of their volume. They neither vote nor append with it."
              runbook_url: docs/runbook.md#weirvolumesrolledback
      - eval_time: 100m
        alertname: WeirCommittedLogLost
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir leader lacks acknowledged records"
              description: "default-broker-0 found a replica that has committed records which the leader of its partition does not have."
              runbook_url: docs/runbook.md#weircommittedloglost
      - eval_time: 100m
        alertname: WeirClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir broker clocks differ"
              description: "A clock differs from that of default-broker-0 by 1m 30s."
              runbook_url: docs/runbook.md#weirclockskew
      - eval_time: 100m
        alertname: WeirDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir disk is much slower than the others"
              description: "Syncs on default-broker-0 take ten times as long as on other brokers. It leads no partition until its disk recovers."
              runbook_url: docs/runbook.md#weirdiskslow
      - eval_time: 100m
        alertname: WeirReplicaDoesNotCatchUp
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, partition: "0", topic: shop/orders}
            exp_annotations:
              summary: "Weir replica is not catching up"
              description: "Publishers of shop/orders/0 have been throttled by 30% for ten minutes, and a replica is still far behind."
              runbook_url: docs/runbook.md#weirreplicadoesnotcatchup
  - interval: 1m
    input_series:
      - {series: 'weir_throttled_seconds_total{namespace="shop", pod="default-broker-0", quota="principal_publish"}', values: '0+55x30'}
      - {series: 'weir_throttled_seconds_total{namespace="shop", pod="default-broker-0", quota="principal_read"}', values: '0+5x30'}
    alert_rule_test:
      - {eval_time: 10m, alertname: WeirClientsThrottled}
      - eval_time: 25m
        alertname: WeirClientsThrottled
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, quota: principal_publish}
            exp_annotations:
              summary: "Weir clients wait for a quota"
              description: "Clients have waited for a quota of the kind principal_publish for most of the last 15 minutes."
              runbook_url: docs/runbook.md#weirclientsthrottled
  - interval: 1m
    input_series:
      - {series: 'weir_subscription_backlog_messages{namespace="shop", subscription="shop/forgotten"}', values: '1+9x30'}
      - {series: 'weir_subscription_consumers{namespace="shop", subscription="shop/forgotten"}', values: '0x30'}
      - {series: 'weir_subscription_backlog_full{namespace="shop", subscription="shop/forgotten"}', values: '0x10 1x20'}
      - {series: 'weir_subscription_dropped_messages_total{namespace="shop", subscription="shop/forgotten", reason="maxlen"}', values: '0x12 0+9x18'}
      - {series: 'weir_subscription_backlog_messages{namespace="shop", subscription="shop/busy"}', values: '9x30'}
      - {series: 'weir_subscription_consumers{namespace="shop", subscription="shop/busy"}', values: '2x30'}
      - {series: 'weir_subscription_dropped_messages_total{namespace="shop", subscription="shop/busy", reason="expired"}', values: '0+9x30'}
      - {series: 'weir_subscription_backlog_messages{namespace="shop", subscription="shop/idle"}', values: '0x30'}
      - {series: 'weir_subscription_consumers{namespace="shop", subscription="shop/idle"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 10m, alertname: WeirSubscriptionHasNoConsumers}
      - eval_time: 25m
        alertname: WeirSubscriptionHasNoConsumers
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/forgotten}
            exp_annotations:
              summary: "Weir subscription has a backlog and no consumers"
              description: "shop/forgotten has had no consumers for 15 minutes. Its topic keeps all records that it has not acknowledged."
              runbook_url: docs/runbook.md#weirsubscriptionhasnoconsumers
      - {eval_time: 10m, alertname: WeirSubscriptionBacklogFull}
      - eval_time: 25m
        alertname: WeirSubscriptionBacklogFull
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/forgotten}
            exp_annotations:
              summary: "Weir subscription has reached its backlog quota"
              description: "The backlog of shop/forgotten is nearly full. Beyond its quota, publishes are refused or old messages are removed."
              runbook_url: docs/runbook.md#weirsubscriptionbacklogfull
      - {eval_time: 10m, alertname: WeirSubscriptionDropsMessages}
      - eval_time: 25m
        alertname: WeirSubscriptionDropsMessages
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, subscription: shop/forgotten}
            exp_annotations:
              summary: "Weir subscription has lost messages"
              description: "shop/forgotten has lost messages in the last hour, because its backlog was full or it has expired."
              runbook_url: docs/runbook.md#weirsubscriptiondropsmessages
  # consumer groups: the lag and the members come from different brokers
  - interval: 1m
    input_series:
      - {series: 'weir_group_lag_seconds{namespace="shop", pod="default-broker-0", group="shop/billing", topic="shop/orders"}', values: '1800x30'}
      - {series: 'weir_group_members{namespace="shop", pod="default-broker-1", group="shop/billing", state="Stable"}', values: '2x30'}
      - {series: 'weir_group_lag_seconds{namespace="shop", pod="default-broker-0", group="shop/quick", topic="shop/orders"}', values: '900x30'}
      - {series: 'weir_group_members{namespace="shop", pod="default-broker-1", group="shop/quick", state="Stable"}', values: '2x30'}
      - {series: 'weir_group_lag_seconds{namespace="shop", pod="default-broker-0", group="shop/abandoned", topic="shop/orders"}', values: '1800x30'}
      - {series: 'weir_group_members{namespace="shop", pod="default-broker-1", group="shop/abandoned", state="Empty"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 5m, alertname: WeirConsumerGroupBehind}
      - eval_time: 15m
        alertname: WeirConsumerGroupBehind
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: shop/billing, topic: shop/orders}
            exp_annotations:
              summary: "Weir consumer group is behind"
              description: "shop/billing has members and is 30m 0s behind in shop/orders; retention may remove records before it reads them."
              runbook_url: docs/runbook.md#weirconsumergroupbehind
  # transactions: shop has every fault, and its coordinator moves; bank waits briefly, and has half messages that are still checked
  - interval: 1m
    input_series:
      - {series: 'weir_transaction_unconfirmed_seconds{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '0+60x10'}
      - {series: 'weir_transaction_unconfirmed_seconds{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '30x10'}
      - {series: 'weir_half_messages{namespace="shop", pod="default-broker-0", weir_cluster="default", state="parked"}', values: '2x3 0x6'}
      - {series: 'weir_half_messages{namespace="shop", pod="default-broker-1", weir_cluster="default", state="parked"}', values: '0x3 2x6'}
      - {series: 'weir_half_messages{namespace="bank", pod="default-broker-0", weir_cluster="default", state="parked"}', values: '0x10'}
      - {series: 'weir_half_messages{namespace="bank", pod="default-broker-0", weir_cluster="default", state="pending"}', values: '50x10'}
      - {series: 'weir_transaction_oldest_seconds{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '259200x10'}
      - {series: 'weir_transaction_oldest_seconds{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '140000+60x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: WeirTransactionUnconfirmed}
      - eval_time: 3m
        alertname: WeirTransactionUnconfirmed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: default-broker-0}
            exp_annotations:
              summary: "Weir cannot complete a transaction"
              description: "A coordinator on default-broker-0 has waited 3m 0s for a partition or a consumer group to confirm a transaction."
              runbook_url: docs/runbook.md#weirtransactionunconfirmed
      - eval_time: 6m
        alertname: WeirHalfMessagesParked
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir has parked half messages"
              description: "2 half messages in cluster default are undecided, and no producer is asked about them any more."
              runbook_url: docs/runbook.md#weirhalfmessagesparked
      - eval_time: 6m
        alertname: WeirHalfMessageUndecided
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, weir_cluster: default}
            exp_annotations:
              summary: "Weir half message has been undecided for days"
              description: "A half message in cluster default has waited 3d 0h 0m 0s for its decision."
              runbook_url: docs/runbook.md#weirhalfmessageundecided
  # two clusters lose their pods, and one of them is hibernated
  - interval: 1m
    input_series:
      - {series: 'weir_cluster_brokers{namespace="shop", pod="default-broker-0", weir_cluster="default"}', values: '2x9 stale'}
      - {series: 'weir_cluster_brokers{namespace="bank", pod="default-broker-0", weir_cluster="default"}', values: '2x9 stale'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="shop", cluster="default"}', values: '0x30'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="bank", cluster="default"}', values: '0x9 1x20'}
    alert_rule_test:
      - {eval_time: 15m, alertname: WeirBrokerDown, exp_alerts: *all_down}
  # backups: one CronJob has never succeeded, and one did after an hour
  - interval: 1m
    input_series:
      - {series: 'kube_cronjob_created{namespace="never", cronjob="weir-backup"}', values: '0x1700'}
      - {series: 'kube_cronjob_created{namespace="once", cronjob="weir-backup"}', values: '0x1700'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="once", cronjob="weir-backup"}', values: '_x60 3600x1640'}
      - {series: 'kube_cronjob_created{namespace="asleep", cronjob="weir-backup"}', values: '0x1700'}
      - {series: 'weir_operator_cluster_hibernated{namespace="weir", cluster_namespace="asleep", cluster="default"}', values: '1x1700'}
      - {series: 'kube_cronjob_created{namespace="other", cronjob="reports"}', values: '0x1700'}
    alert_rule_test:
      - {eval_time: 26h, alertname: WeirBackupTooOld}
      - eval_time: 26h30m
        alertname: WeirBackupTooOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: never}
            exp_annotations:
              summary: "Weir has no recent backup"
              description: "The CronJob weir-backup in never has not succeeded for more than 26 hours."
              runbook_url: docs/runbook.md#weirbackuptooold
  # archives: the bucket is away, the points are inexact, and hourly points are in time
  - interval: 1m
    input_series:
      - {series: 'weir_archive_interval_seconds{namespace="away", pod="default-broker-0"}', values: '10x60'}
      - {series: 'weir_archive_point_age_seconds{namespace="away", pod="default-broker-0", exact="false"}', values: '0+60x60'}
      - {series: 'weir_archive_point_age_seconds{namespace="away", pod="default-broker-0", exact="true"}', values: '0+60x60'}
      - {series: 'weir_archive_interval_seconds{namespace="torn", pod="default-broker-0"}', values: '10x60'}
      - {series: 'weir_archive_point_age_seconds{namespace="torn", pod="default-broker-0", exact="false"}', values: '0x60'}
      - {series: 'weir_archive_point_age_seconds{namespace="torn", pod="default-broker-0", exact="true"}', values: '0+60x60'}
      - {series: 'weir_archive_interval_seconds{namespace="hourly", pod="default-broker-0"}', values: '3600x60'}
      - {series: 'weir_archive_point_age_seconds{namespace="hourly", pod="default-broker-0", exact="false"}', values: '0+60x60'}
      - {series: 'weir_archive_point_age_seconds{namespace="hourly", pod="default-broker-0", exact="true"}', values: '3600+60x60'}
      - {series: 'weir_archive_damaged_total{namespace="away", pod="default-broker-0"}', values: '0x60'}
      - {series: 'weir_archive_damaged_total{namespace="torn", pod="default-broker-0"}', values: '0x9 1x50'}
    alert_rule_test:
      - {eval_time: 5m, alertname: WeirArchivePointTooOld}
      - {eval_time: 5m, alertname: WeirArchiveDamaged}
      - {eval_time: 15m, alertname: WeirArchiveExactPointTooOld}
      - eval_time: 30m
        alertname: WeirArchivePointTooOld
        exp_alerts:
          - exp_labels: {severity: critical, namespace: away, weir_cluster: default}
            exp_annotations:
              summary: "Weir archive has no recent point"
              description: "Cluster default has written no point for 30m 0s. Later records are only on its disks."
              runbook_url: docs/runbook.md#weirarchivepointtooold
      - eval_time: 30m
        alertname: WeirArchiveExactPointTooOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: torn, weir_cluster: default}
            exp_annotations:
              summary: "Weir archive has no recent exact point"
              description: "The points of cluster default have been inexact for 30m 0s. They may lack partitions or tear transactions."
              runbook_url: docs/runbook.md#weirarchiveexactpointtooold
      - eval_time: 30m
        alertname: WeirArchiveDamaged
        exp_alerts:
          - exp_labels: {severity: critical, namespace: torn, pod: default-broker-0}
            exp_annotations:
              summary: "Weir archive is damaged"
              description: "default-broker-0 found a corrupt or missing object in the bucket."
              runbook_url: docs/runbook.md#weirarchivedamaged
