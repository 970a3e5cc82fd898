# Adds the volume of client.yaml to new pods with the label `weir.dev/client: default`, without a webhook.
# Kubernetes 1.34 needs the feature gate MutatingAdmissionPolicy and the API admissionregistration.k8s.io/v1beta1.
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: weir-client}
spec:
  failurePolicy: Fail
  reinvocationPolicy: IfNeeded
  matchConstraints:
    objectSelector:
      matchLabels: {weir.dev/client: default}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  matchConditions:
    - name: lacks-volume
      expression: "!has(object.spec.volumes) || !object.spec.volumes.exists(v, v.name == 'weir')"
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >
          Object{spec: Object.spec{containers: object.spec.containers.map(c, Object.spec.containers{
            name: c.name,
            volumeMounts: [Object.spec.containers.volumeMounts{
              name: "weir", mountPath: "/var/run/secrets/weir.dev", readOnly: true}]})}}
    # An apply configuration cannot set `sources`, which is an atomic list.
    - patchType: JSONPatch
      jsonPatch:
        expression: >
          (has(object.spec.volumes) ? [] : [JSONPatch{op: "add", path: "/spec/volumes", value: []}]) +
          [JSONPatch{op: "add", path: "/spec/volumes/-", value: {"name": dyn("weir"), "projected": dyn({"sources": [
            {"serviceAccountToken": {"audience": "weir.dev/weir/default", "path": "token"}},
            {"configMap": {"name": "weir-default-ca"}}]})}}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: weir-client}
spec: {policyName: weir-client}
