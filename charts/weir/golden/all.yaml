---
# Source: weir/templates/operator.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: weir-operator
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/instance: weir
      app.kubernetes.io/name: weir-operator
---
# Source: weir/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weir-operator
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
---
# Source: weir/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-dashboard-broker
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: "1"
    helm.sh/chart: weir-0.4.0
data:
  weir-broker.json: |-
    {
     "uid": "weir-broker",
     "title": "Weir broker and store",
     "description": "Requests, memory, replication and RocksDB of each broker.",
     "tags": [
      "weir"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "10s",
     "time": {
      "from": "now-30m",
      "to": "now"
     },
     "annotations": {
      "list": []
     },
     "links": [
      {
       "type": "dashboards",
       "tags": [
        "weir"
       ],
       "title": "Weir",
       "asDropdown": false,
       "includeVars": true,
       "keepTime": true,
       "icon": "external link",
       "targetBlank": false,
       "tooltip": ""
      }
     ],
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus",
        "refresh": 1
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led, namespace)",
         "refId": "namespace"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\"}, weir_cluster)",
         "refId": "cluster"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pod",
        "label": "Broker",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}, pod)",
         "refId": "pod"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "timeseries",
       "title": "Requests",
       "description": "Requests of clients. A stream counts once.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (protocol, method) (rate(weir_requests_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{protocol}} {{method}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Requests with errors",
       "description": "By the code of their protocol.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (protocol, method, code) (rate(weir_requests_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\", code!~\"OK|NONE|[12]..\"}[$__rate_interval])) > 0 or on () label_replace(0 * sum(rate(weir_requests_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval])), \"code\", \"none\", \"\", \"\")",
         "legendFormat": "{{protocol}} {{method}} {{code}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Request duration, p99",
       "description": "Pulls and fetches include their wait for messages, and streams their whole life.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le, protocol, method) (rate(weir_request_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval])))",
         "legendFormat": "{{protocol}} {{method}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Requests in flight",
       "description": "Requests and streams whose response has not ended.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (protocol, method) (weir_requests_in_flight{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"})",
         "legendFormat": "{{protocol}} {{method}}"
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Use of memory pools",
       "description": "Use of each pool in the broker where it is highest. Requests wait or are refused at 100%; tails and block_cache are caches, and normally full.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (pool) (weir_memory_pool_used_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\", pool!=\"process\"} / weir_memory_pool_limit_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"})",
         "legendFormat": "{{pool}}"
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Memory",
       "description": "Resident memory, and the sum of the limits of all pools.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_resident_memory_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"} and on (job, instance) weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (pod) (weir_memory_pool_limit_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"})",
         "legendFormat": "{{pod}} limit"
        }
       ]
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Processor",
       "description": "Cores in use.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 24,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(process_cpu_seconds_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]) and on (job, instance) weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Connections",
       "description": "Open connections of all listeners.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 24,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "weir_connections{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Leader changes",
       "description": "Partitions of which a broker became the leader, per second.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 32,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(weir_leader_changes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval])",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Catch-up",
       "description": "Old entries that a leader reads for replicas that are behind.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 32,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(weir_catch_up_bytes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval])",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Reads from memory and disk",
       "description": "Readers that are behind are served by the store, from the page cache or the disk.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 40,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (source) (rate(weir_log_read_bytes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{source}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Sync latency, p99",
       "description": "Writing and syncing one round of the log.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 40,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le, pod) (rate(weir_sync_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval])))",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Pending compaction",
       "description": "Bytes that RocksDB has yet to compact. Writes stall if this keeps growing.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 48,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "weir_store_pending_compaction_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Write stalls",
       "description": "Share of the time for which RocksDB delays or stops writes.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 48,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(weir_store_stall_seconds_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval])",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "Size of the store",
       "description": "Blob files far above the live data hold garbage.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 56,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "weir_store_live_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}} live"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "weir_store_blob_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}} blob and payload files"
        }
       ]
      },
      {
       "id": 16,
       "type": "timeseries",
       "title": "Deleted by retention",
       "description": "Bytes that retention deletes from the replicas of a broker.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 56,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (pod) (rate(weir_retention_deleted_bytes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 17,
       "type": "timeseries",
       "title": "Transactions",
       "description": "Transactions and half messages that the coordinators decide, by outcome.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 64,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (outcome) (rate(weir_transactions_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{outcome}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "Undecided transactions",
       "description": "Open transactions of Kafka's producers, and half messages. Parked ones need an operator.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 64,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_transactions_open{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"})",
         "legendFormat": "open transactions"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (state) (weir_half_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"})",
         "legendFormat": "{{state}} half messages"
        }
       ]
      },
      {
       "id": 19,
       "type": "timeseries",
       "title": "Busy share of the core, by shard",
       "description": "Near 100%, the core of this shard limits its partitions.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 72,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (pod, shard) (rate(weir_core_busy_seconds_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}} shard {{shard}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Busy share of the disk thread, by shard",
       "description": "Time spent writing and syncing. Near 100%, rounds grow.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 72,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (pod, shard) (rate(weir_disk_busy_seconds_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}} shard {{shard}}",
         "interval": "15s"
        }
       ]
      }
     ]
    }
---
# Source: weir/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-dashboard-groups
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: "1"
    helm.sh/chart: weir-0.4.0
data:
  weir-groups.json: |-
    {
     "uid": "weir-groups",
     "title": "Weir consumer groups",
     "description": "Consumer groups of Kafka's clients: lag, members, commits.",
     "tags": [
      "weir"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "10s",
     "time": {
      "from": "now-30m",
      "to": "now"
     },
     "annotations": {
      "list": []
     },
     "links": [
      {
       "type": "dashboards",
       "tags": [
        "weir"
       ],
       "title": "Weir",
       "asDropdown": false,
       "includeVars": true,
       "keepTime": true,
       "icon": "external link",
       "targetBlank": false,
       "tooltip": ""
      }
     ],
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus",
        "refresh": 1
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led, namespace)",
         "refId": "namespace"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\"}, weir_cluster)",
         "refId": "cluster"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "group",
        "label": "Group",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_group_members{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}, group)",
         "refId": "group"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "timeseries",
       "title": "Lag in records",
       "description": "Offsets that are not committed, in the partitions in which the group has committed.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No consumer groups"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (group, topic) (weir_group_lag_records{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", group=~\"$group\"})",
         "legendFormat": "{{group}} in {{topic}}"
        }
       ]
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Lag in seconds",
       "description": "Age of the oldest record that is not committed.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No consumer groups"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (group, topic) (weir_group_lag_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", group=~\"$group\"})",
         "legendFormat": "{{group}} in {{topic}}"
        }
       ]
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Committed offsets per second",
       "description": "Progress of the group. It is negative after a reset to earlier offsets.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No consumer groups"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (group, topic) (deriv(weir_group_committed_offset{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", group=~\"$group\"}[$__rate_interval]))",
         "legendFormat": "{{group}} in {{topic}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Members",
       "description": "Members of each group, by its state. A group that is rarely Stable keeps rebalancing.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No consumer groups"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (group, state) (weir_group_members{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", group=~\"$group\"})",
         "legendFormat": "{{group}} {{state}}"
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Groups by broker",
       "description": "Groups that each broker coordinates.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (pod) (weir_groups{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Groups without metrics",
       "description": "Groups beyond the limit of series. The other panels do not show them.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_groups_omitted{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "omitted"
        }
       ]
      }
     ]
    }
---
# Source: weir/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-dashboard-operator
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: "1"
    helm.sh/chart: weir-0.4.0
data:
  weir-operator.json: |-
    {
     "uid": "weir-operator",
     "title": "Weir operator",
     "description": "Reconciliations and resources of the operator. Namespace and cluster select only the panel of brokers.",
     "tags": [
      "weir"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "10s",
     "time": {
      "from": "now-30m",
      "to": "now"
     },
     "annotations": {
      "list": []
     },
     "links": [
      {
       "type": "dashboards",
       "tags": [
        "weir"
       ],
       "title": "Weir",
       "asDropdown": false,
       "includeVars": true,
       "keepTime": true,
       "icon": "external link",
       "targetBlank": false,
       "tooltip": ""
      }
     ],
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus",
        "refresh": 1
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led, namespace)",
         "refId": "namespace"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\"}, weir_cluster)",
         "refId": "cluster"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "operator",
        "label": "Namespace of the operator",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_operator_leader, namespace)",
         "refId": "operator"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "stat",
       "title": "Leaders",
       "description": "One replica must lead, or no change of a resource is applied.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 6,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "green",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_operator_leader{namespace=~\"$operator\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Ready replicas",
       "description": "Replicas that reach the API server.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 6,
        "y": 0,
        "w": 6,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "green",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_operator_ready{namespace=~\"$operator\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 3,
       "type": "stat",
       "title": "Resources",
       "description": "Resources of all kinds.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 0,
        "w": 6,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_operator_resources{namespace=~\"$operator\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 4,
       "type": "stat",
       "title": "Clusters that are not ready",
       "description": "Anything but 0 needs attention.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 18,
        "y": 0,
        "w": 6,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_operator_resources{namespace=~\"$operator\", kind=\"StreamCluster\", ready=\"false\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Resources that are not ready",
       "description": "kubectl get weir shows the reasons.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 4,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (kind) (weir_operator_resources{namespace=~\"$operator\", ready=\"false\"})",
         "legendFormat": "{{kind}}"
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Resources that wait",
       "description": "Resources whose latest version is not reconciled yet.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 4,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (kind) (weir_operator_resources_waiting{namespace=~\"$operator\"})",
         "legendFormat": "{{kind}}"
        }
       ]
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Reconciliations",
       "description": "By their outcome.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 12,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (kind, outcome) (rate(weir_operator_reconcile_seconds_count{namespace=~\"$operator\"}[$__rate_interval]))",
         "legendFormat": "{{kind}} {{outcome}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Duration of reconciliations, p99",
       "description": "Includes the calls to the API server and to the brokers.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 12,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le, kind) (rate(weir_operator_reconcile_seconds_bucket{namespace=~\"$operator\"}[$__rate_interval])))",
         "legendFormat": "{{kind}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Running reconciliations",
       "description": "Reconciliations in progress.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 20,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (kind) (weir_operator_reconciles_running{namespace=~\"$operator\"})",
         "legendFormat": "{{kind}}"
        }
       ]
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Brokers of each cluster",
       "description": "Brokers that have joined, and those that Prometheus reaches.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 20,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (namespace, weir_cluster) (weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{namespace}}/{{weir_cluster}} joined"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "count by (namespace, weir_cluster) (weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{namespace}}/{{weir_cluster}} reached"
        }
       ]
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Memory",
       "description": "Resident memory of each replica.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 28,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_resident_memory_bytes{namespace=~\"$operator\"} and on (job, instance) weir_operator_leader{namespace=~\"$operator\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Processor",
       "description": "Cores in use.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 28,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(process_cpu_seconds_total{namespace=~\"$operator\"}[$__rate_interval]) and on (job, instance) weir_operator_leader{namespace=~\"$operator\"}",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      }
     ]
    }
---
# Source: weir/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-dashboard-overview
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: "1"
    helm.sh/chart: weir-0.4.0
data:
  weir-overview.json: |-
    {
     "uid": "weir-overview",
     "title": "Weir overview",
     "description": "Throughput, latency, health, backlogs and disks of the chosen clusters.",
     "tags": [
      "weir"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "10s",
     "time": {
      "from": "now-30m",
      "to": "now"
     },
     "annotations": {
      "list": []
     },
     "links": [
      {
       "type": "dashboards",
       "tags": [
        "weir"
       ],
       "title": "Weir",
       "asDropdown": false,
       "includeVars": true,
       "keepTime": true,
       "icon": "external link",
       "targetBlank": false,
       "tooltip": ""
      }
     ],
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus",
        "refresh": 1
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led, namespace)",
         "refId": "namespace"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\"}, weir_cluster)",
         "refId": "cluster"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 40,
       "type": "stat",
       "title": "Critical findings",
       "description": "Why messages are refused or cannot be delivered, as the operator reports it.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 12,
        "h": 3
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          },
          {
           "type": "value",
           "options": {
            "-1": {
             "text": "No operator",
             "color": "orange"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value_and_name",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (reason) (weir_operator_findings{cluster_namespace=~\"$namespace\", cluster=~\"$cluster\", severity=\"critical\"}) or on () label_replace(0 * count(weir_operator_condition{resource_namespace=~\"$namespace\", name=~\"$cluster\", type=\"Unhealthy\"}) or 0 * count(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}) - 1, \"reason\", \"Findings\", \"\", \"\")",
         "legendFormat": "{{reason}}",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 41,
       "type": "stat",
       "title": "Warnings",
       "description": "Why a cluster is at risk, as the operator reports it. A healthy roll has warnings about the missing broker.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 0,
        "w": 12,
        "h": 3
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          },
          {
           "type": "value",
           "options": {
            "-1": {
             "text": "No operator",
             "color": "orange"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value_and_name",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (reason) (weir_operator_findings{cluster_namespace=~\"$namespace\", cluster=~\"$cluster\", severity=\"warning\"}) or on () label_replace(0 * count(weir_operator_condition{resource_namespace=~\"$namespace\", name=~\"$cluster\", type=\"Unhealthy\"}) or 0 * count(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}) - 1, \"reason\", \"Findings\", \"\", \"\")",
         "legendFormat": "{{reason}}",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 24,
       "type": "stat",
       "title": "Running brokers",
       "description": "Brokers that Prometheus reaches. The other panels know nothing of the rest.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 3,
        "w": 3,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "count(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 38,
       "type": "stat",
       "title": "Missing brokers",
       "description": "Brokers of the metadata that Prometheus does not reach. Some are missing during a roll.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 3,
        "y": 3,
        "w": 3,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(clamp_min(min by (namespace, weir_cluster) (label_replace(last_over_time(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[15m]), \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\")) - (count by (namespace, weir_cluster) (label_replace(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}, \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\")) or 0 * min by (namespace, weir_cluster) (label_replace(last_over_time(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[15m]), \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\"))), 0) unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1 or (last_over_time(weir_operator_cluster_hibernated[20m]) unless on (cluster_namespace, cluster) weir_operator_cluster_hibernated) and on () (weir_operator_leader + weir_operator_ready == 2), \"namespace\", \"$1\", \"cluster_namespace\", \"(.+)\"), \"weir_cluster\", \"$1\", \"cluster\", \"(.+)\"))",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 39,
       "type": "stat",
       "title": "Clusters down",
       "description": "Clusters of which Prometheus reaches no broker, unless they are hibernated or deleted.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 6,
        "y": 3,
        "w": 3,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(0 * count by (namespace, weir_cluster) (label_replace(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}, \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\")) or max by (namespace, weir_cluster) (label_replace(label_replace(weir_operator_condition{kind=\"StreamCluster\", type=\"Ready\", status!=\"True\", reason!~\"Hibernating|Hibernated\", resource_namespace=~\"$namespace\", name=~\"$cluster\"},\"namespace\", \"$1\", \"resource_namespace\", \"(.+)\"), \"weir_cluster\", \"$1\", \"name\", \"(.+)\")) or (0 * min by (namespace, weir_cluster) (label_replace(last_over_time(weir_cluster_brokers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[15m]), \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\")) + 1 unless on (namespace, weir_cluster) label_replace(label_replace(weir_operator_cluster_hibernated == 1 or (last_over_time(weir_operator_cluster_hibernated[20m]) unless on (cluster_namespace, cluster) weir_operator_cluster_hibernated) and on () (weir_operator_leader + weir_operator_ready == 2), \"namespace\", \"$1\", \"cluster_namespace\", \"(.+)\"), \"weir_cluster\", \"$1\", \"cluster\", \"(.+)\")))",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 1,
       "type": "stat",
       "title": "Leaderless partitions",
       "description": "Partitions that take no records now, at the broker of each cluster that has most of them. A broker that is cut off from a majority is not counted.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 9,
        "y": 3,
        "w": 4,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(max by (namespace, weir_cluster) (weir_partitions_leaderless{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"} unless on (job, instance) (label_replace(weir_in_majority == 0, \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\") and on (namespace, weir_cluster) label_replace(weir_in_majority == 1, \"weir_cluster\", \"$1\", \"pod\", \"(.+)-broker-[0-9]+\"))))",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Under-replicated partitions",
       "description": "Partitions with fewer replicas in sync than wanted: one more failure could stop them.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 13,
        "y": 3,
        "w": 5,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_partitions_under_replicated{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 3,
       "type": "stat",
       "title": "Partitions led",
       "description": "Partitions with a leader, over all brokers.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 18,
        "y": 3,
        "w": 3,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 4,
       "type": "stat",
       "title": "Damaged replicas",
       "description": "Damage found since the brokers started, whatever came of it: replicas and stores that are rebuilt, and those that nobody can replace and that serve what can be read. The label consequence says which.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 21,
        "y": 3,
        "w": 3,
        "h": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         },
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null",
            "result": {
             "text": "No data",
             "color": "red"
            }
           }
          }
         ]
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ],
         "fields": "",
         "values": false
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "auto",
        "justifyMode": "auto",
        "orientation": "auto"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_damaged_replicas_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "",
         "instant": true,
         "range": false
        }
       ]
      },
      {
       "id": 22,
       "type": "timeseries",
       "title": "Publishes that succeed",
       "description": "Share of the attempts to publish that do not fail because of the cluster. The alerts assume an objective of 99.9%.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 7,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "1 - sum(rate(weir_publishes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", outcome=\"failed\"}[$__rate_interval])) / sum(rate(weir_publishes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", outcome!=\"refused\"}[$__rate_interval]))",
         "legendFormat": "succeed",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Publishes within 50 ms",
       "description": "Share of the batches that are committed within 50 ms. The alerts assume an objective of 99%.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 7,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_publish_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", le=\"0.05\"}[$__rate_interval])) / sum(rate(weir_publish_seconds_count{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "within 50 ms",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Records in",
       "description": "Records committed, by topic.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 15,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No topics"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (topic) (rate(weir_records_in_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{topic}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Records out",
       "description": "Records given to readers, by topic.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 15,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No topics"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (topic) (rate(weir_records_out_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{topic}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Bytes in and out",
       "description": "Bytes of record batches.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 23,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No topics"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_bytes_in_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "in",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_bytes_out_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "out",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Publish latency",
       "description": "From a batch's arrival at its leader to its commit by a majority's disks.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 23,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.5, sum by (le) (rate(weir_publish_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p50",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(weir_publish_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p99",
         "interval": "15s"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.999, sum by (le) (rate(weir_publish_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p99.9",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Sync latency, p99",
       "description": "Writing and syncing one round of the log: how fast the disk is.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 31,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le, pod) (rate(weir_sync_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "{{pod}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Backlog by subscription",
       "description": "Messages not acknowledged.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 31,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (weir_subscription_backlog_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Oldest unacknowledged message",
       "description": "How far behind a subscription is, in time.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 39,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_oldest_unacked_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Replication lag",
       "description": "What a broker's replicas lack, estimated by their leaders.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 39,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No replicated topics"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (broker, name) (weir_replication_lag_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{name}} (id {{broker}})"
        }
       ]
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Disk used",
       "description": "Of the disk of the data.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 47,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "1 - weir_disk_free_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"} / weir_disk_size_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Memory",
       "description": "Resident memory of each broker.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 47,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_resident_memory_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"} and on (job, instance) weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "Partitions led by broker",
       "description": "Even, where leadership is balanced.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 55,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      },
      {
       "id": 16,
       "type": "timeseries",
       "title": "Refused requests",
       "description": "By reason. NOT_LEADER and LEADERSHIP_LOST go with every failover.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 55,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "auto"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (reason) (rate(weir_rejected_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])) > 0 or on () label_replace(sum(rate(weir_rejected_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])), \"reason\", \"none\", \"\", \"\")",
         "legendFormat": "{{reason}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 17,
       "type": "timeseries",
       "title": "Certificates expire in",
       "description": "The earliest expiry among the brokers, by listener.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 63,
        "w": 6,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No certificates"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "min by (listener) (weir_tls_not_after_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}) - time()",
         "legendFormat": "{{listener}}"
        }
       ]
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "TLS failures",
       "description": "Handshakes that failed, and changed files that a broker could not load.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 6,
        "y": 63,
        "w": 6,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_tls_handshake_failures_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "handshakes",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_tls_reload_failures_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "reloads",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 19,
       "type": "timeseries",
       "title": "Authentications",
       "description": "By result. With grace, an expired token was accepted during an outage of the API server.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 63,
        "w": 6,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (result) (rate(weir_authentication_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{result}}",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(rate(weir_revocations_dropped_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "revocations dropped",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Requests without a grant",
       "description": "Denied by action, or served in mode Audit. The audit log names the principals.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 18,
        "y": 63,
        "w": 6,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (action) (rate(weir_authorization_denied_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{action}}",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_access_would_deny_total[$__rate_interval]) and on (job, instance) weir_partitions_led{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "served in mode Audit",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 21,
       "type": "timeseries",
       "title": "Time waiting for quotas",
       "description": "100% for each quota that is exhausted all the time at one broker. The brokers' logs name its holder.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 71,
        "w": 24,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (quota) (rate(weir_throttled_seconds_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{quota}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 25,
       "type": "timeseries",
       "title": "Load by broker",
       "description": "Bytes in and out with a charge for each entry, averaged over 30 seconds. Balancing aims at 15% around the mean.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 79,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (name) (weir_broker_load{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{name}}"
        }
       ]
      },
      {
       "id": 26,
       "type": "timeseries",
       "title": "Unmet balancing goals",
       "description": "Brokers that no move brings within a goal. `weir cluster health` names the cause.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 79,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (goal) (weir_balancing_unmet_goals{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{goal}}"
        }
       ]
      },
      {
       "id": 27,
       "type": "timeseries",
       "title": "Moves",
       "description": "`weir cluster moves` lists their reasons and obstacles.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 87,
        "w": 8,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (state) (weir_moves{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "{{state}}"
        }
       ]
      },
      {
       "id": 28,
       "type": "timeseries",
       "title": "Bytes left to move",
       "description": "Includes the moves that have not begun.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 8,
        "y": 87,
        "w": 8,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(weir_move_pending_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "left"
        }
       ]
      },
      {
       "id": 29,
       "type": "timeseries",
       "title": "Time left to move",
       "description": "An estimate; 0 while nothing is being copied.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 16,
        "y": 87,
        "w": 8,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(weir_move_remaining_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
         "legendFormat": "left"
        }
       ]
      },
      {
       "id": 30,
       "type": "timeseries",
       "title": "Traffic between zones",
       "description": "Records that brokers send out of their zones. Clients that name no zone are not counted.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 95,
        "w": 24,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (kind) (rate(weir_cross_zone_bytes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{kind}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 31,
       "type": "row",
       "title": "Archive",
       "collapsed": true,
       "gridPos": {
        "x": 0,
        "y": 103,
        "w": 24,
        "h": 1
       },
       "panels": [
        {
         "id": 32,
         "type": "timeseries",
         "title": "Age of the newest point",
         "description": "About what a lost cluster would lose. exact=false is the newest point of any kind.",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "gridPos": {
          "x": 0,
          "y": 104,
          "w": 8,
          "h": 8
         },
         "fieldConfig": {
          "defaults": {
           "unit": "s",
           "custom": {
            "fillOpacity": 10,
            "lineWidth": 1,
            "showPoints": "never"
           }
          },
          "overrides": []
         },
         "options": {
          "legend": {
           "displayMode": "list",
           "placement": "bottom",
           "showLegend": true
          },
          "tooltip": {
           "mode": "multi",
           "sort": "desc"
          }
         },
         "targets": [
          {
           "refId": "A",
           "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
           },
           "expr": "max by (exact) (weir_archive_point_age_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
           "legendFormat": "exact={{exact}}"
          }
         ]
        },
        {
         "id": 33,
         "type": "timeseries",
         "title": "Bytes in no segment yet",
         "description": "Up to 16 MiB for each partition is normal.",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "gridPos": {
          "x": 8,
          "y": 104,
          "w": 8,
          "h": 8
         },
         "fieldConfig": {
          "defaults": {
           "unit": "bytes",
           "custom": {
            "fillOpacity": 10,
            "lineWidth": 1,
            "showPoints": "never"
           }
          },
          "overrides": []
         },
         "options": {
          "legend": {
           "displayMode": "list",
           "placement": "bottom",
           "showLegend": true
          },
          "tooltip": {
           "mode": "multi",
           "sort": "desc"
          }
         },
         "targets": [
          {
           "refId": "A",
           "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
           },
           "expr": "sum by (pod) (weir_archive_pending_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
           "legendFormat": "{{pod}}"
          }
         ]
        },
        {
         "id": 34,
         "type": "timeseries",
         "title": "Bytes in segments",
         "description": "Without journals, and without segments that only earlier points need.",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "gridPos": {
          "x": 16,
          "y": 104,
          "w": 8,
          "h": 8
         },
         "fieldConfig": {
          "defaults": {
           "unit": "bytes",
           "custom": {
            "fillOpacity": 10,
            "lineWidth": 1,
            "showPoints": "never"
           }
          },
          "overrides": []
         },
         "options": {
          "legend": {
           "displayMode": "list",
           "placement": "bottom",
           "showLegend": true
          },
          "tooltip": {
           "mode": "multi",
           "sort": "desc"
          }
         },
         "targets": [
          {
           "refId": "A",
           "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
           },
           "expr": "sum(weir_archive_stored_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"})",
           "legendFormat": "stored"
          }
         ]
        },
        {
         "id": 35,
         "type": "timeseries",
         "title": "Uploads",
         "description": "Records of slow partitions are uploaded twice: in a journal, and in a segment.",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "gridPos": {
          "x": 0,
          "y": 112,
          "w": 8,
          "h": 8
         },
         "fieldConfig": {
          "defaults": {
           "unit": "Bps",
           "custom": {
            "fillOpacity": 10,
            "lineWidth": 1,
            "showPoints": "never"
           }
          },
          "overrides": []
         },
         "options": {
          "legend": {
           "displayMode": "list",
           "placement": "bottom",
           "showLegend": true
          },
          "tooltip": {
           "mode": "multi",
           "sort": "desc"
          }
         },
         "targets": [
          {
           "refId": "A",
           "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
           },
           "expr": "sum by (kind) (rate(weir_archive_uploaded_bytes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
           "legendFormat": "{{kind}}",
           "interval": "15s"
          }
         ]
        },
        {
         "id": 36,
         "type": "timeseries",
         "title": "Requests to the bucket",
         "description": "Stores charge for each request.",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "gridPos": {
          "x": 8,
          "y": 112,
          "w": 8,
          "h": 8
         },
         "fieldConfig": {
          "defaults": {
           "unit": "reqps",
           "custom": {
            "fillOpacity": 10,
            "lineWidth": 1,
            "showPoints": "never"
           }
          },
          "overrides": []
         },
         "options": {
          "legend": {
           "displayMode": "list",
           "placement": "bottom",
           "showLegend": true
          },
          "tooltip": {
           "mode": "multi",
           "sort": "desc"
          }
         },
         "targets": [
          {
           "refId": "A",
           "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
           },
           "expr": "sum by (operation, outcome) (rate(weir_archive_requests_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]))",
           "legendFormat": "{{operation}} {{outcome}}",
           "interval": "15s"
          }
         ]
        },
        {
         "id": 37,
         "type": "timeseries",
         "title": "Pause for a point, p99",
         "description": "Brokers pause together, so that a point shows one instant.",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "gridPos": {
          "x": 16,
          "y": 112,
          "w": 8,
          "h": 8
         },
         "fieldConfig": {
          "defaults": {
           "unit": "s",
           "custom": {
            "fillOpacity": 10,
            "lineWidth": 1,
            "showPoints": "never"
           }
          },
          "overrides": []
         },
         "options": {
          "legend": {
           "displayMode": "list",
           "placement": "bottom",
           "showLegend": true
          },
          "tooltip": {
           "mode": "multi",
           "sort": "desc"
          }
         },
         "targets": [
          {
           "refId": "A",
           "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
           },
           "expr": "histogram_quantile(0.99, sum by (le) (rate(weir_archive_pause_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
           "legendFormat": "p99",
           "interval": "15s"
          }
         ]
        }
       ]
      }
     ]
    }
---
# Source: weir/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-dashboard-subscriptions
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: "1"
    helm.sh/chart: weir-0.4.0
data:
  weir-subscriptions.json: |-
    {
     "uid": "weir-subscriptions",
     "title": "Weir subscriptions",
     "description": "Why a subscription lags: its backlog, its consumers, and what becomes of its deliveries.",
     "tags": [
      "weir"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "10s",
     "time": {
      "from": "now-30m",
      "to": "now"
     },
     "annotations": {
      "list": []
     },
     "links": [
      {
       "type": "dashboards",
       "tags": [
        "weir"
       ],
       "title": "Weir",
       "asDropdown": false,
       "includeVars": true,
       "keepTime": true,
       "icon": "external link",
       "targetBlank": false,
       "tooltip": ""
      }
     ],
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus",
        "refresh": 1
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led, namespace)",
         "refId": "namespace"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\"}, weir_cluster)",
         "refId": "cluster"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "subscription",
        "label": "Subscription",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_subscription_backlog_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}, subscription)",
         "refId": "subscription"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "timeseries",
       "title": "Backlog",
       "description": "Messages that are not acknowledged, including those in flight.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (weir_subscription_backlog_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Oldest unacknowledged message",
       "description": "If this grows while the backlog does not, one message keeps failing.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_oldest_unacked_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Delivered",
       "description": "Messages sent to consumers, including redeliveries.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (rate(weir_subscription_delivered_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"}[$__rate_interval]))",
         "legendFormat": "{{subscription}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Acknowledged",
       "description": "If this stays below the rate of publishes, the backlog grows.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (rate(weir_subscription_acknowledged_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"}[$__rate_interval]))",
         "legendFormat": "{{subscription}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Redelivered",
       "description": "Messages sent again because a consumer failed them or let their leases expire.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (rate(weir_subscription_redelivered_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"}[$__rate_interval]))",
         "legendFormat": "{{subscription}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "In flight",
       "description": "Messages leased to consumers. A flat line above 0 suggests a limit of credit or of maxInFlightPerConsumer.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (weir_subscription_in_flight_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Consumers",
       "description": "Consumers of the partition that has most of them.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 24,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_consumers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Paused, stalled or full",
       "description": "1 while a subscription is paused, while waiting messages stop later ones, or while a backlog uses 90% of its quota.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 24,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_stalled{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}} stalled"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_backlog_full{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}} full"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_paused{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"})",
         "legendFormat": "{{subscription}} paused"
        }
       ]
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Dropped messages",
       "description": "Messages that were removed without a dead letter.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 32,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription, reason) (rate(weir_subscription_dropped_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"}[$__rate_interval])) > 0 or on () label_replace(0 * sum(rate(weir_subscription_dropped_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", subscription=~\"$subscription\"}[$__rate_interval])), \"reason\", \"none\", \"\", \"\")",
         "legendFormat": "{{subscription}} {{reason}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Time from append to delivery",
       "description": "First deliveries of all subscriptions, and fetches by offset such as those of Kafka.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 32,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.5, sum by (le) (rate(weir_delivery_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p50",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(weir_delivery_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p99",
         "interval": "15s"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(weir_fetch_age_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p99 of fetches",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Scheduled messages",
       "description": "Messages that wait for their time, in the ten topics that have most.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 40,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(10, sum by (topic) (weir_scheduled_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}))",
         "legendFormat": "{{topic}}"
        }
       ]
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Lateness of scheduled messages",
       "description": "Time from when a message is due until it is in its topic.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 40,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(weir_scheduled_lateness_seconds_bucket{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p99",
         "interval": "15s"
        }
       ]
      }
     ]
    }
---
# Source: weir/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-dashboard-topic
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: "1"
    helm.sh/chart: weir-0.4.0
data:
  weir-topic.json: |-
    {
     "uid": "weir-topic",
     "title": "Weir topic",
     "description": "One topic: partitions, replicas, subscriptions.",
     "tags": [
      "weir"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "10s",
     "time": {
      "from": "now-30m",
      "to": "now"
     },
     "annotations": {
      "list": []
     },
     "links": [
      {
       "type": "dashboards",
       "tags": [
        "weir"
       ],
       "title": "Weir",
       "asDropdown": false,
       "includeVars": true,
       "keepTime": true,
       "icon": "external link",
       "targetBlank": false,
       "tooltip": ""
      }
     ],
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus",
        "refresh": 1
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led, namespace)",
         "refId": "namespace"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partitions_led{namespace=~\"$namespace\"}, weir_cluster)",
         "refId": "cluster"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "topic",
        "label": "Topic",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "query": {
         "query": "label_values(weir_partition_log_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}, topic)",
         "refId": "topic"
        },
        "refresh": 2,
        "sort": 1,
        "multi": true,
        "includeAll": true,
        "allValue": ".*",
        "current": {
         "selected": true,
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "timeseries",
       "title": "Records in by partition",
       "description": "Growth of the 20 busiest partitions: uneven where keys are.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(20, sum by (topic, partition) (rate(weir_partition_high_watermark{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval])))",
         "legendFormat": "{{topic}}/{{partition}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Records in and out",
       "description": "Of the whole topic.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 0,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_records_in_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval]))",
         "legendFormat": "in",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_records_out_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval]))",
         "legendFormat": "out",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Bytes in and out",
       "description": "Of the whole topic.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_bytes_in_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval]))",
         "legendFormat": "in",
         "interval": "15s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(weir_bytes_out_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval]))",
         "legendFormat": "out",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Log size by partition",
       "description": "The 20 largest partitions, as kept on each replica.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 8,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(20, sum by (topic, partition) (weir_partition_log_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}))",
         "legendFormat": "{{topic}}/{{partition}}"
        }
       ]
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Replicas in sync",
       "description": "The 20 partitions that lack the most.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "min by (topic, partition) (weir_partition_in_sync_replicas{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}) and topk(20, max by (topic, partition) (weir_partition_replicas{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"} - weir_partition_in_sync_replicas{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}))",
         "legendFormat": "{{topic}}/{{partition}}"
        }
       ]
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Replication lag by broker",
       "description": "Estimated by the leaders.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 16,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No replicated topics"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (broker, name) (weir_replication_lag_bytes{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"})",
         "legendFormat": "{{name}} (id {{broker}})"
        }
       ]
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Backlog by subscription",
       "description": "Messages not acknowledged.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 24,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (weir_subscription_backlog_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Oldest unacknowledged message",
       "description": "How far behind a subscription is, in time.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 24,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_oldest_unacked_seconds{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Raft term",
       "description": "Rises with each election. It shows the 20 highest.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 32,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(20, max by (topic, partition) (weir_raft_term{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}))",
         "legendFormat": "{{topic}}/{{partition}}"
        }
       ]
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Consumers by subscription",
       "description": "Consumers in the partition that has most. A backlog without consumers holds back retention.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 32,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (subscription) (weir_subscription_consumers{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Dropped messages",
       "description": "Messages that the subscriptions of the topic lose without a dead letter. A subscription of several topics counts those of all.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 40,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "auto"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription, reason) (rate(weir_subscription_dropped_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]) and on (namespace, subscription) last_over_time(weir_subscription_backlog_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval])) > 0 or on () label_replace(sum(rate(weir_subscription_dropped_messages_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}[$__rate_interval]) and on (namespace, subscription) last_over_time(weir_subscription_backlog_messages{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval])), \"reason\", \"none\", \"\", \"\")",
         "legendFormat": "{{subscription}} {{reason}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Full backlogs",
       "description": "Partitions in which a backlog has at least 90% of its quota.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 40,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         },
         "noValue": "No subscriptions"
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (subscription) (weir_subscription_backlog_full{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"})",
         "legendFormat": "{{subscription}}"
        }
       ]
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Deleted by retention",
       "description": "Bytes that retention deletes, on all replicas together.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 0,
        "y": 48,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "Bps",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (topic) (rate(weir_retention_deleted_bytes_total{namespace=~\"$namespace\", weir_cluster=~\"$cluster\", topic=~\"$topic\"}[$__rate_interval]))",
         "legendFormat": "{{topic}}",
         "interval": "15s"
        }
       ]
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Folded topics",
       "description": "Topics that share the label other at each broker, because there are too many.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "x": 12,
        "y": 48,
        "w": 12,
        "h": 8
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "fillOpacity": 10,
          "lineWidth": 1,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom",
         "showLegend": true
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "weir_topics_folded{namespace=~\"$namespace\", weir_cluster=~\"$cluster\"}",
         "legendFormat": "{{pod}}"
        }
       ]
      }
     ]
    }
---
# Source: weir/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-operator
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
rules:
  - apiGroups: [weir.dev]
    resources: [streamclusters, topics, subscriptions, exchanges, queuepolicies, accesspolicies, streamusers]
    verbs: [get, list, watch, patch]
  - apiGroups: [weir.dev]
    resources: [streamclusters/status, topics/status, subscriptions/status, exchanges/status, queuepolicies/status, accesspolicies/status, streamusers/status]
    verbs: [patch]
  - apiGroups: [weir.dev]
    resources: [streamclusters/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [services, serviceaccounts, pods]
    verbs: [get, list, watch]
  # the CA for clients is copied into each namespace that uses a cluster
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # the zones of brokers, and whether the node of a volume still exists
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get]
---
# Source: weir/templates/rbac.yaml
# Bound only in single namespaces. It includes the brokers' objects, because a pod can mount any Secret of its namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-operator-secrets
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
rules:
  # OpenShift lets only those change the owner of an object who may delete it
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [create, patch, delete]
  # why a pod or a volume is missing
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [create, patch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [create, patch, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates/status]
    verbs: [patch]
  - apiGroups: [cert-manager.io]
    resources: [issuers]
    verbs: [get]
---
# Source: weir/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-admin
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [weir.dev]
    resources: [accesspolicies, streamusers]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# Source: weir/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-edit
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [weir.dev]
    resources: [topics, subscriptions, exchanges, queuepolicies]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# Source: weir/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-view
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [weir.dev]
    resources: [streamclusters, topics, subscriptions, exchanges, queuepolicies, accesspolicies, streamusers]
    verbs: [get, list, watch]
---
# Source: weir/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weir-operator
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weir-operator
subjects:
  - kind: ServiceAccount
    name: weir-operator
    namespace: weir
---
# Source: weir/templates/rbac.yaml
# The lease that says which replica leads.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weir-operator
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
  # to end its own pods before it is uninstalled
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [weir-operator]
    verbs: [get, patch]
  - apiGroups: [batch]
    resources: [jobs]
    resourceNames: [weir-retire]
    verbs: [get]
---
# Source: weir/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weir-operator-secrets
  namespace: "weir"
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weir-operator-secrets
subjects:
  - kind: ServiceAccount
    name: weir-operator
    namespace: weir
---
# Source: weir/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weir-operator
  namespace: "weir"
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weir-operator
subjects:
  - kind: ServiceAccount
    name: weir-operator
    namespace: weir
---
# Source: weir/templates/operator.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weir-operator
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/instance: weir
      app.kubernetes.io/name: weir-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: weir
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: weir-operator
        app.kubernetes.io/part-of: weir
        app.kubernetes.io/version: 0.4.0
        helm.sh/chart: weir-0.4.0
    spec:
      serviceAccountName: weir-operator
      enableServiceLinks: false
      securityContext:
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/instance: weir
              app.kubernetes.io/name: weir-operator
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: operator
          command: [/usr/local/bin/weir-operator]
          image: weir:0.4.0
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 768Mi
            requests:
              cpu: 50m
              memory: 48Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          env:
            - name: WEIR_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: WEIR_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: WEIR_SERVICE_ACCOUNT
              value: weir-operator
            - name: WEIR_BROKER_IMAGE
              value: weir:0.4.0
            - name: WEIR_BROKER_IMAGE_PULL_POLICY
              value: IfNotPresent
            - name: WEIR_DOMAIN
              value: "cluster.local"
            - name: WEIR_OPENSHIFT
              value: "auto"
            - name: WEIR_LOG
              value: "info"
            - name: WEIR_DUAL_STACK
              value: "true"
            - name: WEIR_RETIRE_JOB
              value: weir-retire
          ports:
            - {name: metrics, containerPort: 9464}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
---
# Source: weir/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: weir-brokers
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/name: weir-broker
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      relabelings:
        - sourceLabels:
          - __meta_kubernetes_pod_label_weir_dev_cluster
          targetLabel: weir_cluster
---
# Source: weir/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: weir-operator
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weir-operator
      app.kubernetes.io/instance: "weir"
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
---
# Source: weir/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: weir
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
spec:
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
            runbook_url: https://runbook.example/weir#weirpartitionleaderless
        - alert: WeirPartitionUnderReplicated
          expr: sum by (namespace, pod) (weir_partitions_under_replicated) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir partition is under-replicated"
            description: "{{ $value }} partitions led by {{ $labels.pod }} have lacked a replica for ten minutes."
            runbook_url: https://runbook.example/weir#weirpartitionunderreplicated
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
            runbook_url: https://runbook.example/weir#weirbrokerdown
        - alert: WeirBrokerCutOff
          expr: max by (namespace, pod) (weir_in_majority) < 1
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: "Weir broker is cut off"
            description: "{{ $labels.pod }} runs, but has had no contact with a majority of the brokers for two minutes."
            runbook_url: https://runbook.example/weir#weirbrokercutoff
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
            runbook_url: https://runbook.example/weir#weirclusterdown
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
            runbook_url: https://runbook.example/weir#weirclusternotready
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
            runbook_url: https://runbook.example/weir#weirclusterstalled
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
            runbook_url: https://runbook.example/weir#weircriticalfinding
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
            runbook_url: https://runbook.example/weir#weirwarningfinding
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
            runbook_url: https://runbook.example/weir#weirresourcenotready
        - alert: WeirReplicaDamaged
          # Damage that a start finds is counted before the first scrape, so it shows no increase.
          expr: ((weir_damaged_replicas_total unless weir_damaged_replicas_total offset 1h) or increase(weir_damaged_replicas_total[1h]) or weir_store_damaged) > 0
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "Weir broker found damaged data"
            description: "{{ $labels.pod }} found corrupt or unreadable data. Its disk may be failing."
            runbook_url: https://runbook.example/weir#weirreplicadamaged
        - alert: WeirRecordsUnrepaired
          expr: weir_unrepaired_entries > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "Weir cannot repair damaged records"
            description: "{{ $labels.pod }} has {{ $value }} damaged entries that no other replica has supplied."
            runbook_url: https://runbook.example/weir#weirrecordsunrepaired
        - alert: WeirScrubOverdue
          expr: weir_scrub_age_seconds > 7 * 86400
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir broker has not checked all its data for a week"
            description: "The scrub of {{ $labels.pod }} is late, so damage of old records may go unnoticed."
            runbook_url: https://runbook.example/weir#weirscruboverdue
        - alert: WeirUndecodableBatches
          expr: sum by (namespace, pod) (increase(weir_undecodable_batches_total[1h])) > 0
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "Weir records cannot be decoded"
            description: "{{ $labels.pod }} found batches whose records cannot be decoded. Readers skip them. The broker logs one batch per minute for each subscription."
            runbook_url: https://runbook.example/weir#weirundecodablebatches
        - alert: WeirMessagesUnfiltered
          # A backlog is counted before the first scrape of its series, so it shows no increase.
          expr: sum by (namespace, subscription) ((weir_unfiltered_messages_total unless weir_unfiltered_messages_total offset 1h) or increase(weir_unfiltered_messages_total[1h])) > 0
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "Weir messages are delivered unfiltered"
            description: 'Evaluating the filter of {{ $labels.subscription }} could cost too much for {{ printf "%.0f" $value }} messages. Its consumers receive them unfiltered.'
            runbook_url: https://runbook.example/weir#weirmessagesunfiltered
        - alert: WeirScheduledRefused
          expr: sum by (namespace, pod) (increase(weir_scheduled_refused_total[1h])) > 0
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "Weir cannot publish a scheduled message"
            description: "Topics refuse messages that were scheduled for them. {{ $labels.pod }} retains the messages and logs the reason."
            runbook_url: https://runbook.example/weir#weirscheduledrefused
        - alert: WeirDiskAlmostFull
          expr: 1 - weir_disk_free_bytes / weir_disk_size_bytes > 0.85
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "Weir disk is almost full"
            description: "The disk of {{ $labels.pod }} is {{ $value | humanizePercentage }} full."
            runbook_url: https://runbook.example/weir#weirdiskalmostfull
        - alert: WeirDiskFillsSoon
          expr: (weir_disk_size_bytes - predict_linear(weir_disk_free_bytes[1h], 86400)) / weir_disk_size_bytes > 1
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: "Weir disk will be full within a day"
            description: "At this rate the disk of {{ $labels.pod }} will be full within a day."
            runbook_url: https://runbook.example/weir#weirdiskfillssoon
        - alert: WeirSyncSlow
          expr: histogram_quantile(0.99, sum by (namespace, pod, le) (rate(weir_sync_seconds_bucket[5m]))) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir disk syncs are slow"
            description: "A sync on {{ $labels.pod }} takes {{ $value | humanizeDuration }} (p99). Publishers wait for it."
            runbook_url: https://runbook.example/weir#weirsyncslow
        - alert: WeirPublishSlow
          expr: histogram_quantile(0.99, sum by (namespace, pod, le) (rate(weir_publish_seconds_bucket[5m]))) > 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir publishing is slow"
            description: "Publishing takes {{ $value | humanizeDuration }} (p99) at {{ $labels.pod }}."
            runbook_url: https://runbook.example/weir#weirpublishslow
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
            runbook_url: https://runbook.example/weir#weirpublishfailuresburnfast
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
            runbook_url: https://runbook.example/weir#weirpublishfailuresburnslowly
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
            runbook_url: https://runbook.example/weir#weirpublishlatencyburnsfast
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
            runbook_url: https://runbook.example/weir#weirpublishlatencyburnsslowly
        - alert: WeirSubscriptionBehind
          expr: max by (namespace, subscription) (weir_subscription_oldest_unacked_seconds) > 900
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir subscription is behind"
            description: "{{ $labels.subscription }} is {{ $value | humanizeDuration }} behind; its topic's records are kept until it acknowledges them."
            runbook_url: https://runbook.example/weir#weirsubscriptionbehind
        - alert: WeirSubscriptionHasNoConsumers
          expr: sum by (namespace, subscription) (weir_subscription_backlog_messages) * (sum by (namespace, subscription) (weir_subscription_consumers) == bool 0) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Weir subscription has a backlog and no consumers"
            description: "{{ $labels.subscription }} has had no consumers for 15 minutes. Its topic keeps all records that it has not acknowledged."
            runbook_url: https://runbook.example/weir#weirsubscriptionhasnoconsumers
        - alert: WeirSubscriptionBacklogFull
          expr: max by (namespace, subscription) (weir_subscription_backlog_full) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Weir subscription has reached its backlog quota"
            description: "The backlog of {{ $labels.subscription }} is nearly full. Beyond its quota, publishes are refused or old messages are removed."
            runbook_url: https://runbook.example/weir#weirsubscriptionbacklogfull
        - alert: WeirSubscriptionDropsMessages
          expr: sum by (namespace, subscription) (increase(weir_subscription_dropped_messages_total{reason=~"maxlen|unused"}[1h])) > 0
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "Weir subscription has lost messages"
            description: "{{ $labels.subscription }} has lost messages in the last hour, because its backlog was full or it has expired."
            runbook_url: https://runbook.example/weir#weirsubscriptiondropsmessages
        - alert: WeirConsumerGroupBehind
          expr: max by (namespace, group, topic) (weir_group_lag_seconds) * on (namespace, group) group_left () (max by (namespace, group) (weir_group_members) > bool 0) > 900
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir consumer group is behind"
            description: "{{ $labels.group }} has members and is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}; retention may remove records before it reads them."
            runbook_url: https://runbook.example/weir#weirconsumergroupbehind
        - alert: WeirTransactionUnconfirmed
          expr: max by (namespace, pod) (weir_transaction_unconfirmed_seconds) > 60
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "Weir cannot complete a transaction"
            description: "A coordinator on {{ $labels.pod }} has waited {{ $value | humanizeDuration }} for a partition or a consumer group to confirm a transaction."
            runbook_url: https://runbook.example/weir#weirtransactionunconfirmed
        - alert: WeirHalfMessagesParked
          expr: sum by (namespace, weir_cluster) (weir_half_messages{state="parked"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Weir has parked half messages"
            description: '{{ $value }} half messages in cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} are undecided, and no producer is asked about them any more.'
            runbook_url: https://runbook.example/weir#weirhalfmessagesparked
        - alert: WeirHalfMessageUndecided
          # Kafka's transactions end within an hour by default. The longest series of checks ends after 41 hours, if a producer takes them.
          expr: max by (namespace, weir_cluster) (weir_transaction_oldest_seconds) > 48 * 3600
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Weir half message has been undecided for days"
            description: 'A half message in cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} has waited {{ $value | humanizeDuration }} for its decision.'
            runbook_url: https://runbook.example/weir#weirhalfmessageundecided
        - alert: WeirClientsThrottled
          expr: max by (namespace, quota) (rate(weir_throttled_seconds_total[5m])) > 0.5
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Weir clients wait for a quota"
            description: "Clients have waited for a quota of the kind {{ $labels.quota }} for most of the last 15 minutes."
            runbook_url: https://runbook.example/weir#weirclientsthrottled
        - alert: WeirDeadLetterTopicMissing
          expr: max by (namespace, subscription) (weir_subscription_dead_letter_topic_missing) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Weir dead-letter topic does not exist"
            description: "The dead-letter topic of {{ $labels.subscription }} does not exist. Messages that fail too often remain in their topic."
            runbook_url: https://runbook.example/weir#weirdeadlettertopicmissing
        - alert: WeirDeadLettersStay
          expr: sum by (namespace, topic) (increase(weir_dead_letters_total{outcome="failed"}[10m])) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir dead letters cannot be moved"
            description: "Messages of {{ $labels.topic }} failed too often, and their dead-letter topic does not exist or refuses them."
            runbook_url: https://runbook.example/weir#weirdeadlettersstay
        - alert: WeirVolumesRolledBack
          expr: max by (namespace) (weir_rolled_back_volumes) > 0
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "Weir volume was rolled back"
            description: "{{ $value }} brokers were started with an older copy of their volume. They neither vote nor append with it."
            runbook_url: https://runbook.example/weir#weirvolumesrolledback
        - alert: WeirCommittedLogLost
          expr: increase(weir_committed_log_lost_total[1h]) > 0
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "Weir leader lacks acknowledged records"
            description: "{{ $labels.pod }} found a replica that has committed records which the leader of its partition does not have."
            runbook_url: https://runbook.example/weir#weircommittedloglost
        - alert: WeirClockSkew
          expr: max by (namespace, pod) (abs(weir_clock_offset_seconds)) > 1
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "Weir broker clocks differ"
            description: "A clock differs from that of {{ $labels.pod }} by {{ $value | humanizeDuration }}."
            runbook_url: https://runbook.example/weir#weirclockskew
        - alert: WeirCertificateNotRenewed
          expr: max by (namespace, pod, listener) ((time() - weir_tls_not_before_seconds) / (weir_tls_not_after_seconds - weir_tls_not_before_seconds)) > 0.75
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Weir certificate was not renewed"
            description: "The certificate {{ $labels.listener }} of {{ $labels.pod }} has used three quarters of its lifetime."
            runbook_url: https://runbook.example/weir#weircertificatenotrenewed
        - alert: WeirCertificateExpiresSoon
          expr: min by (namespace, pod, listener) ((weir_tls_not_after_seconds - time()) / clamp_max((weir_tls_not_after_seconds - weir_tls_not_before_seconds) / 8, 259200)) < 1
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "Weir certificate expires soon"
            description: "The certificate {{ $labels.listener }} of {{ $labels.pod }} has expired, or expires within three days."
            runbook_url: https://runbook.example/weir#weircertificateexpiressoon
        - alert: WeirTlsReloadFails
          expr: sum by (namespace, pod) (increase(weir_tls_reload_failures_total[3m])) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Weir broker refuses new certificates or settings"
            description: "{{ $labels.pod }} could not load changed files, and kept the previous ones."
            runbook_url: https://runbook.example/weir#weirtlsreloadfails
        - alert: WeirTlsHandshakesFail
          expr: sum by (namespace, weir_cluster) (rate(weir_tls_handshake_failures_total[5m])) > 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Weir TLS handshakes fail"
            description: 'More than one handshake a second has failed in cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} for 15 minutes.'
            runbook_url: https://runbook.example/weir#weirtlshandshakesfail
        - alert: WeirAuthenticationFails
          expr: sum by (namespace, weir_cluster) (rate(weir_authentication_total{result="failed"}[5m])) > 0.1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Weir refuses credentials"
            description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} has refused credentials for 15 minutes.'
            runbook_url: https://runbook.example/weir#weirauthenticationfails
        - alert: WeirExpiredTokensAccepted
          expr: sum by (namespace, weir_cluster) (increase(weir_authentication_total{result="grace"}[30m])) > 0
          labels:
            severity: warning
          annotations:
            summary: "Weir accepts expired tokens"
            description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} accepts expired tokens because the API server or the operator is unavailable.'
            runbook_url: https://runbook.example/weir#weirexpiredtokensaccepted
        - alert: WeirAccessDenied
          expr: sum by (namespace, weir_cluster) (rate(weir_authorization_denied_total[5m])) > 0.1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Weir denies requests"
            description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} has denied requests without a grant for 15 minutes.'
            runbook_url: https://runbook.example/weir#weiraccessdenied
        - alert: WeirAccessWouldBeDenied
          expr: sum by (namespace, weir_cluster) (rate(weir_access_would_deny_total[30m])) > 0
          for: 1h
          labels:
            severity: info
          annotations:
            summary: "Weir serves requests without a grant"
            description: 'Cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} is in mode Audit, and serves requests that mode Enforce would deny.'
            runbook_url: https://runbook.example/weir#weiraccesswouldbedenied
        - alert: WeirRevocationsDropped
          expr: max by (namespace, weir_cluster) (increase(weir_revocations_dropped_total[30m])) > 0
          labels:
            severity: warning
          annotations:
            summary: "Weir has dropped revocations"
            description: 'The revocation list of cluster {{ or $labels.weir_cluster (print "in " $labels.namespace) }} is full.'
            runbook_url: https://runbook.example/weir#weirrevocationsdropped
        - alert: WeirDiskSlow
          expr: max by (namespace, pod) (weir_disk_slow) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "Weir disk is much slower than the others"
            description: "Syncs on {{ $labels.pod }} take ten times as long as on other brokers. It leads no partition until its disk recovers."
            runbook_url: https://runbook.example/weir#weirdiskslow
        - alert: WeirReplicaDoesNotCatchUp
          expr: max by (namespace, topic, partition) (weir_partition_slowed_percent) >= 30
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Weir replica is not catching up"
            description: "Publishers of {{ if $labels.partition }}{{ $labels.topic }}/{{ $labels.partition }}{{ else }}a folded topic{{ end }} have been throttled by {{ $value }}% for ten minutes, and a replica is still far behind."
            runbook_url: https://runbook.example/weir#weirreplicadoesnotcatchup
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
            runbook_url: https://runbook.example/weir#weirarchivepointtooold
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
            runbook_url: https://runbook.example/weir#weirarchiveexactpointtooold
        - alert: WeirArchiveDamaged
          expr: ((weir_archive_damaged_total unless weir_archive_damaged_total offset 1h) or increase(weir_archive_damaged_total[1h])) > 0
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "Weir archive is damaged"
            description: "{{ $labels.pod }} found a corrupt or missing object in the bucket."
            runbook_url: https://runbook.example/weir#weirarchivedamaged
        - alert: WeirOperatorNotReconciling
          expr: max by (namespace) (weir_operator_leader) < 1 or absent(weir_operator_leader)
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Weir operator has no leader"
            description: "No replica of the operator has held the lease for five minutes. Changes of resources are not applied."
            runbook_url: https://runbook.example/weir#weiroperatornotreconciling
        - alert: WeirUninstallUnfinished
          expr: max by (namespace) (weir_operator_uninstalling) > 0
          for: 3m
          labels:
            severity: warning
          annotations:
            summary: "Weir's uninstallation has not finished"
            description: "The Job of helm uninstall in {{ $labels.namespace }} has failed or cannot run. Helm may refuse upgrades."
            runbook_url: https://runbook.example/weir#weiruninstallunfinished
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
            runbook_url: https://runbook.example/weir#weirbackuptooold
---
# Source: weir/templates/cluster.yaml
apiVersion: weir.dev/v1alpha1
kind: StreamCluster
metadata:
  name: default
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
spec:
  allowedNamespaces:
  - '*'
  authorization:
    sameNamespace:
    - Publish
    - Read
    - Consume
  deletionPolicy: Retain
  storage:
    size: 10Gi
---
# Source: weir/templates/definitions.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weir-definitions
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
---
# Source: weir/templates/definitions.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-definitions
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: ["accesspolicies.weir.dev","exchanges.weir.dev","queuepolicies.weir.dev","streamclusters.weir.dev","streamusers.weir.dev","subscriptions.weir.dev","topics.weir.dev"]
    verbs: [get, list, watch, create, patch]
---
# Source: weir/templates/definitions.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weir-definitions
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-operator
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weir-definitions
subjects:
  - kind: ServiceAccount
    name: weir-definitions
    namespace: weir
---
# Source: weir/templates/tests/metadata.yaml
# `helm test` requests the cluster metadata. It fails if no broker responds, or if its token is refused.
apiVersion: v1
kind: Pod
metadata:
  name: weir-test
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-test
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  volumes:
    - name: weir
      projected:
        sources:
          - serviceAccountToken: {audience: weir.dev/weir/default, path: token}
          - configMap: {name: weir-default-ca}
  containers:
    - name: weir
      image: weir:0.4.0
      imagePullPolicy: IfNotPresent
      resources:
        limits:
          memory: 768Mi
        requests:
          cpu: 50m
          memory: 48Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      env:
        - name: WEIR_SERVER
          value: default.weir.svc:7420
      volumeMounts:
        - {name: weir, mountPath: /var/run/secrets/weir.dev}
      command: [/usr/local/bin/weir, cluster, status]
---
# Source: weir/templates/definitions.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: weir-definitions
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-definitions
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: weir
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: weir-definitions
        app.kubernetes.io/part-of: weir
        app.kubernetes.io/version: 0.4.0
        helm.sh/chart: weir-0.4.0
        sidecar.istio.io/inject: "false"
      annotations:
        linkerd.io/inject: disabled
    spec:
      restartPolicy: Never
      serviceAccountName: weir-definitions
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: definitions
          command: ["/usr/local/bin/weir-operator","--apply-definitions"]
          image: weir:0.4.0
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 768Mi
            requests:
              cpu: 50m
              memory: 48Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          env:
          - name: WEIR_POD_NAME
            valueFrom:
              fieldRef:
                fieldPath: metadata.name
          - name: WEIR_NAMESPACE
            valueFrom:
              fieldRef:
                fieldPath: metadata.namespace
          - name: WEIR_SERVICE_ACCOUNT
            value: weir-operator
          - name: WEIR_BROKER_IMAGE
            value: weir:0.4.0
          - name: WEIR_BROKER_IMAGE_PULL_POLICY
            value: IfNotPresent
          - name: WEIR_DOMAIN
            value: cluster.local
          - name: WEIR_OPENSHIFT
            value: auto
          - name: WEIR_LOG
            value: info
          - name: WEIR_DUAL_STACK
            value: "true"
          - name: WEIR_RETIRE_JOB
            value: weir-retire
---
# Source: weir/templates/retire.yaml
# Before `helm uninstall` takes the operator away, its finalizers come off: nobody would be left to carry them out.
apiVersion: batch/v1
kind: Job
metadata:
  name: weir-retire
  namespace: weir
  labels:
    app.kubernetes.io/instance: weir
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: weir-retire
    app.kubernetes.io/part-of: weir
    app.kubernetes.io/version: 0.4.0
    helm.sh/chart: weir-0.4.0
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 280
  podFailurePolicy:
    rules:
    - action: FailJob
      onExitCodes:
        operator: In
        values:
        - 77
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: weir
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: weir-retire
        app.kubernetes.io/part-of: weir
        app.kubernetes.io/version: 0.4.0
        helm.sh/chart: weir-0.4.0
        sidecar.istio.io/inject: "false"
      annotations:
        linkerd.io/inject: disabled
    spec:
      restartPolicy: Never
      serviceAccountName: weir-operator
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: retire
          command: ["/usr/local/bin/weir-operator","--retire=weir-operator"]
          image: weir:0.4.0
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 768Mi
            requests:
              cpu: 50m
              memory: 48Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          env:
          - name: WEIR_POD_NAME
            valueFrom:
              fieldRef:
                fieldPath: metadata.name
          - name: WEIR_NAMESPACE
            valueFrom:
              fieldRef:
                fieldPath: metadata.namespace
          - name: WEIR_SERVICE_ACCOUNT
            value: weir-operator
          - name: WEIR_BROKER_IMAGE
            value: weir:0.4.0
          - name: WEIR_BROKER_IMAGE_PULL_POLICY
            value: IfNotPresent
          - name: WEIR_DOMAIN
            value: cluster.local
          - name: WEIR_OPENSHIFT
            value: auto
          - name: WEIR_LOG
            value: info
          - name: WEIR_DUAL_STACK
            value: "true"
          - name: WEIR_RETIRE_JOB
            value: weir-retire
          - name: WEIR_DELETED_CLUSTER
            value: default
