# Two teams use the StreamCluster weir/default: shop publishes orders, and billing consumes them.
---
apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: Namespace
metadata:
  name: billing
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: publisher, namespace: shop}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: consumer, namespace: billing}
---
apiVersion: weir.dev/v1alpha1
kind: Topic
metadata: {name: orders, namespace: shop}
spec:
  clusterRef: {name: default, namespace: weir}
  partitions: 3
  retention: {time: 1d}
---
apiVersion: weir.dev/v1alpha1
kind: AccessPolicy
metadata: {name: orders, namespace: shop}
spec:
  clusterRef: {name: default, namespace: weir}
  rules:
    # By default, a ServiceAccount may do this in its own namespace without a rule.
    - from: [{serviceAccount: publisher}]
      allow: [Publish]
      topics: [orders]
    # The Subscriptions of billing need this.
    - from: [{namespace: billing}]
      allow: [Read]
      topics: [orders]
---
apiVersion: weir.dev/v1alpha1
kind: AccessPolicy
metadata: {name: invoices, namespace: billing}
spec:
  clusterRef: {name: default, namespace: weir}
  rules:
    - from: [{serviceAccount: consumer}]
      allow: [Consume]
      subscriptions: [invoices-go, invoices-java, invoices-node, invoices-python, invoices-rust]
