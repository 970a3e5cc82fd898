# A user for a client outside of Kubernetes. The operator writes its name and a generated password into
# the Secret erp-weir. A listener of the cluster must accept `scram` or `plain`.
apiVersion: weir.dev/v1alpha1
kind: StreamUser
metadata: {name: erp}
spec:
  clusterRef: {name: default, namespace: weir}
