---
# Generated from crds/src by `make generate`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: accesspolicies.weir.dev
spec:
  group: weir.dev
  names:
    categories:
    - weir
    kind: AccessPolicy
    plural: accesspolicies
    shortNames:
    - wap
    singular: accesspolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.brokers
      name: Brokers
      type: integer
    - jsonPath: .status.warnings[0]
      name: Warning
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Grants on the topics and subscriptions of the policy's namespace. A request is allowed if any rule of any policy allows it.
        properties:
          spec:
            description: Grants on the topics and subscriptions of the policy's namespace.
            properties:
              clusterRef:
                description: |-
                  StreamCluster that enforces the policy. Default: the one named `default` in the policy's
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
              rules:
                description: Up to 100 rules. Their order has no meaning, and no rule denies.
                items:
                  description: Allows some callers some actions on some topics, subscriptions or transactional ids.
                  properties:
                    allow:
                      description: |-
                        `Publish` and `Read` for topics, `Consume` and `Seek` for subscriptions, `Describe` and
                        `Manage` for both. Every action implies `Describe`.
                      items:
                        description: An action that a policy can allow.
                        enum:
                        - Publish
                        - Read
                        - Consume
                        - Seek
                        - Describe
                        - Manage
                        type: string
                      maxItems: 6
                      minItems: 1
                      type: array
                    from:
                      description: Callers to which the rule applies.
                      items:
                        description: A caller or a set of callers. Set exactly one field.
                        maxProperties: 1
                        minProperties: 1
                        properties:
                          group:
                            description: The members of a group, such as `oidc:corp:sre` or `system:authenticated`.
                            maxLength: 500
                            minLength: 1
                            nullable: true
                            type: string
                          namespace:
                            description: All ServiceAccounts, StreamUsers and Subscriptions of a namespace.
                            maxLength: 63
                            nullable: true
                            pattern: ^[a-z0-9-]+$
                            type: string
                          principal:
                            description: Full name of a principal, such as `oidc:corp:ada`, `cert:CN=erp` or `anonymous`.
                            maxLength: 500
                            minLength: 1
                            nullable: true
                            type: string
                          serviceAccount:
                            description: 'A ServiceAccount: `namespace/name`, or a name in the namespace of this resource.'
                            maxLength: 317
                            nullable: true
                            pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                            type: string
                          subscription:
                            description: |-
                              A Subscription: `namespace/name`, or a name in the namespace of this resource. Use its
                              `subscriptionName` if it has one.
                            maxLength: 319
                            nullable: true
                            pattern: ^([a-z0-9-]+/)?[^/*#@]+$
                            type: string
                          user:
                            description: 'A StreamUser: `namespace/name`, or a name in the namespace of this resource.'
                            maxLength: 317
                            nullable: true
                            pattern: ^([a-z0-9-]+/)?[a-z0-9._-]+$
                            type: string
                        type: object
                      maxItems: 64
                      minItems: 1
                      type: array
                    subscriptions:
                      description: Names or patterns of subscriptions, as for topics.
                      items:
                        maxLength: 255
                        minLength: 1
                        pattern: ^([^./*#@]*|[*#])([.]([^./*#@]*|[*#]))*$
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                    topics:
                      description: |-
                        Names of topics without a namespace, or patterns: `*` matches one word between dots, and `#`
                        any number of words.
                      items:
                        maxLength: 255
                        minLength: 1
                        pattern: ^([^./*#@]*|[*#])([.]([^./*#@]*|[*#]))*$
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                    transactionalIdPrefixes:
                      description: |-
                        Beginnings of transactional ids, such as `billing-`, without wildcards. `Publish` lets a
                        producer use these ids. They grant nothing on topics. Needs feature level 11.
                      items:
                        maxLength: 255
                        minLength: 1
                        pattern: ^([^/%*#@]|%[0-9A-F]{2})+$
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                    withoutTemporaryQueues:
                      description: |-
                        Any rule lets its callers create server-named exclusive queues in the policy's namespace,
                        unless this is true. Another rule may still allow them. Needs feature level 11.
                      type: boolean
                  required:
                  - allow
                  - from
                  type: object
                  x-kubernetes-validations:
                  - message: a rule needs topics, subscriptions or transactionalIdPrefixes
                    rule: has(self.topics) || has(self.subscriptions) || has(self.transactionalIdPrefixes)
                  - message: Publish and Read need topics; for Publish, transactionalIdPrefixes also suffice
                    rule: has(self.topics) || !('Read' in self.allow) && (has(self.transactionalIdPrefixes) || !('Publish' in self.allow))
                  - message: Consume and Seek need subscriptions
                    rule: has(self.subscriptions) || !('Consume' in self.allow || 'Seek' in self.allow)
                maxItems: 100
                type: array
            required:
            - rules
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of a policy.
            nullable: true
            properties:
              appliedGeneration:
                description: Generation of the spec that the brokers store; absent if the policy was withdrawn.
                format: int64
                nullable: true
                type: integer
              brokers:
                description: Number of brokers that have reported this version.
                format: int32
                nullable: true
                type: integer
              conditions:
                default: []
                description: '`Ready`: the rules are in force on all brokers that respond.'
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
              version:
                description: A version of the brokers' metadata that contains this generation.
                format: int64
                nullable: true
                type: integer
              warnings:
                description: Reasons why a rule may not have the intended effect.
                items:
                  type: string
                type: array
            type: object
        required:
        - spec
        title: AccessPolicy
        type: object
        x-kubernetes-validations:
        - fieldPath: .spec.clusterRef
          message: 'clusterRef cannot change unless its cluster was never found: create a new policy'
          rule: has(self.spec.clusterRef) == has(oldSelf.spec.clusterRef) && (!has(self.spec.clusterRef) || self.spec.clusterRef == oldSelf.spec.clusterRef) || has(oldSelf.status) && !has(oldSelf.status.appliedGeneration) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'ClusterNotFound')
    served: true
    storage: true
    subresources:
      status: {}
