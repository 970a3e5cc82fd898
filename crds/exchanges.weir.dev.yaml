---
# Generated from crds/src by `make generate`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: exchanges.weir.dev
spec:
  group: weir.dev
  names:
    categories:
    - weir
    kind: Exchange
    plural: exchanges
    shortNames:
    - wex
    singular: exchange
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.type
      name: Type
      type: string
    - jsonPath: .status.bindings
      name: Bindings
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Routes the messages of AMQP's publishers to topics and other exchanges of its namespace. It stores none.
        properties:
          spec:
            description: Routes the messages of AMQP's publishers to topics and other exchanges. It stores none.
            properties:
              alternate:
                description: |-
                  Name of the exchange of this namespace that receives the messages which match no binding. It
                  need not exist. Default: none.
                maxLength: 255
                minLength: 1
                nullable: true
                pattern: ^([^/%*#@]|%[0-9A-F]{2})+$
                type: string
              bindings:
                description: |-
                  Destinations, all of which must exist. Clients may add further bindings, but cannot remove
                  these.
                items:
                  description: A destination of an exchange, and the messages that it receives.
                  properties:
                    arguments:
                      additionalProperties:
                        type: string
                      description: |-
                        For the type `headers`, the headers of a message with their values as text. All must match,
                        or one with `x-match: any`.
                      type: object
                    exchange:
                      description: Name of an exchange of this namespace, in the brokers.
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      pattern: ^([^/%*#@]|%[0-9A-F]{2})+$
                      type: string
                    key:
                      description: |-
                        For the type `direct`, a routing key. For `topic`, a pattern such as `eu.*.paid`: `*` matches
                        one word between dots, `#` any number of words. For `consistentHash`, a weight such as `"1"`.
                        Default: the empty key.
                      maxLength: 255
                      type: string
                    topic:
                      description: Name of a topic or a queue of this namespace, in the brokers.
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      pattern: ^([^/%*#@]|%[0-9A-F]{2})+$
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: a binding needs either topic or exchange
                    rule: has(self.topic) != has(self.exchange)
                maxItems: 1000
                type: array
              clusterRef:
                description: |-
                  StreamCluster that holds the exchange. Default: the one named `default` in the exchange's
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
              delays:
                description: Delay a message by its header `x-delay`, in ms, as RabbitMQ's `x-delayed-message` does.
                type: boolean
              deletionPolicy:
                default: Delete
                description: |-
                  What happens when the Exchange is deleted. `Delete` (the default) deletes the exchange with
                  all bindings from it and to it. `Retain` keeps them for a new Exchange of the same name.
                enum:
                - Retain
                - Delete
                type: string
              exchangeName:
                description: |-
                  Name of the exchange in the brokers, for clients and policies: any text of up to 255 bytes,
                  with `/ % * # @` written as `%XX`. Default: `metadata.name`. Cannot change.
                maxLength: 255
                minLength: 1
                nullable: true
                pattern: ^([^/%*#@]|%[0-9A-F]{2})+$
                type: string
              hashHeader:
                description: For the type `consistentHash`, the header that is hashed instead of the routing key.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              hashProperty:
                description: |-
                  For the type `consistentHash`, the property that is hashed instead of the routing key:
                  `message_id`, `correlation_id` or `timestamp`. Excludes `hashHeader`.
                nullable: true
                pattern: ^(message_id|correlation_id|timestamp)$
                type: string
              internal:
                description: Accept messages only from other exchanges, and not from clients.
                type: boolean
              type:
                default: direct
                description: |-
                  Which bindings receive a message. `direct` (the default): those with its routing key.
                  `fanout`: all. `topic`: those whose pattern matches its routing key. `headers`: those whose
                  arguments match its headers. `consistentHash`: one, chosen by a hash of its routing key.
                  Cannot change.
                enum:
                - direct
                - fanout
                - topic
                - headers
                - consistentHash
                type: string
            type: object
            x-kubernetes-validations:
            - message: 'exchangeName cannot change: create a new exchange'
              rule: has(self.exchangeName) == has(oldSelf.exchangeName) && (!has(self.exchangeName) || self.exchangeName == oldSelf.exchangeName)
            - message: 'type cannot change: create a new exchange'
              rule: self.type == oldSelf.type
          status:
            default:
              observedGeneration: -1
            description: Observed state of an exchange.
            nullable: true
            properties:
              bindings:
                description: Distinct bindings of the spec that the brokers had at `measuredAt`, without those of clients.
                minimum: 0.0
                nullable: true
                type: integer
              conditions:
                default: []
                description: '`Ready`: the exchange exists with all bindings of the spec.'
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
              measuredAt:
                description: Time at which the bindings were counted. That happens when the status changes.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: Latest generation of the spec that the operator has processed.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Exchange
        type: object
        x-kubernetes-validations:
        - fieldPath: .spec.clusterRef
          message: 'clusterRef cannot change unless its cluster was never found: create a new exchange'
          rule: has(self.spec.clusterRef) == has(oldSelf.spec.clusterRef) && (!has(self.spec.clusterRef) || self.spec.clusterRef == oldSelf.spec.clusterRef) || has(oldSelf.status) && !has(oldSelf.status.measuredAt) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'ClusterNotFound')
    served: true
    storage: true
    subresources:
      status: {}
