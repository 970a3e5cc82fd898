# A shop's orders, and two services that read them independently of each other.
# If these resources are not in the brokers' namespace, add
# `clusterRef: {name: default, namespace: weir}` to each spec.
apiVersion: weir.dev/v1alpha1
kind: Topic
metadata:
  name: orders
spec:
  partitions: 6   # each has three replicas, or one if there are fewer than three brokers
  retention:
    time: 7d
    bytes: 10Gi
---
apiVersion: weir.dev/v1alpha1
kind: Subscription
metadata:
  name: mail
spec:
  topic: orders
  start: earliest
---
apiVersion: weir.dev/v1alpha1
kind: Subscription
metadata:
  name: stock
spec:
  topic: orders
  start: earliest
