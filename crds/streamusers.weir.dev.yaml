---
# Generated from crds/src by `make generate`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: streamusers.weir.dev
spec:
  group: weir.dev
  names:
    categories:
    - weir
    kind: StreamUser
    plural: streamusers
    shortNames:
    - wsu
    singular: streamuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.secret
      name: Secret
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.warnings[0]
      name: Warning
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A caller with a password, for clients without a ServiceAccount. It signs in as namespace/name, and has only the grants of AccessPolicies.
        properties:
          spec:
            description: A caller with a password.
            properties:
              clusterRef:
                description: |-
                  StreamCluster at which the user signs in. Default: the one named `default` in the user's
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
              mechanisms:
                default:
                - SCRAM-SHA-256
                - SCRAM-SHA-512
                description: Mechanisms for which the brokers store a verifier. They never store the password.
                items:
                  description: A mechanism of SCRAM.
                  enum:
                  - SCRAM-SHA-256
                  - SCRAM-SHA-512
                  type: string
                maxItems: 2
                minItems: 1
                type: array
              overlap:
                default: 1h
                description: |-
                  How long a replaced password stays valid, `0s` to `30d`. A lower value also applies to
                  passwords that were replaced before.
                maxLength: 64
                pattern: ^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$
                type: string
                x-kubernetes-validations:
                - message: use a duration such as 30s, 1h30m or 7d
                  rule: type(self) != string || self.matches(r'^([0-9]+(\.[0-9]+)? ?(m|(?i:ms|[shdw]|(msec|millisecond|sec|second|min|minute|hr|hour|day|week)s?)) ?)+$')
              password:
                description: |-
                  Source of the password. Default: the operator generates 256 random bits, and writes
                  `username` and `password` into the Secret `NAME-weir`. Delete that Secret to replace them.
                nullable: true
                properties:
                  secretRef:
                    description: Secret in the user's namespace, with the label `weir.dev/credentials=true`.
                    properties:
                      key:
                        default: password
                        description: Key of the value. Line breaks at the end of the value are ignored.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        pattern: ^[a-z0-9][-.a-z0-9]*$
                        type: string
                    required:
                    - name
                    type: object
                required:
                - secretRef
                type: object
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of a user.
            nullable: true
            properties:
              conditions:
                default: []
                description: '`Ready`: the brokers can verify the password of the Secret.'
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
              observedGeneration:
                description: Latest generation of the spec that the operator has processed.
                format: int64
                nullable: true
                type: integer
              previousPasswordUntil:
                description: End of the validity of the password that was replaced last.
                format: date-time
                nullable: true
                type: string
              secret:
                description: Name of the Secret that has the password.
                nullable: true
                type: string
              warnings:
                description: Reasons why the user may be unable to sign in.
                items:
                  type: string
                type: array
            type: object
        required:
        - spec
        title: StreamUser
        type: object
        x-kubernetes-validations:
        - fieldPath: .spec.clusterRef
          message: 'clusterRef cannot change unless its cluster was never found: create a new user'
          rule: has(self.spec.clusterRef) == has(oldSelf.spec.clusterRef) && (!has(self.spec.clusterRef) || self.spec.clusterRef == oldSelf.spec.clusterRef) || has(oldSelf.status) && !has(oldSelf.status.secret) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'ClusterNotFound')
    served: true
    storage: true
    subresources:
      status: {}
