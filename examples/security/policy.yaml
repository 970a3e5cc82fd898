# Opens the topics and the subscription of ../orders.yaml to others. Apply it in their namespace.
apiVersion: weir.dev/v1alpha1
kind: AccessPolicy
metadata: {name: orders}
spec:
  clusterRef: {name: default, namespace: weir}
  rules:
    - from: [{serviceAccount: payments/gateway}]
      allow: [Publish]
      topics: [orders]
    - from: [{namespace: billing}, {user: erp}]
      allow: [Read]
      topics: ["orders.#"]
    - from: [{serviceAccount: mail}]
      allow: [Consume, Seek]
      subscriptions: [mail]
