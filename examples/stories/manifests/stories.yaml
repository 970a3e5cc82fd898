# Topics and subscriptions of the stories. `make examples` serves this folder, and `kubectl apply -f` accepts it unchanged.
apiVersion: v1
kind: List
items:
  # Decoupling: the mailer may be down for any time.
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: orders}
    spec: {partitions: 3, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: mailer}
    spec: {topic: orders, start: earliest}
  # Peak shaving: 1000 requests a second are delivered, however many arrive.
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: requests}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: served}
    spec:
      topic: requests
      mode: shared
      start: earliest
      rate: {messagesPerSecond: 1000}
  # Distribution: consumers are added later, without a change of the publisher.
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: prices}
    spec: {partitions: 1, replicas: 3}
  # Asynchronous completion: a message announces the end of long work.
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: work}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: worker}
    spec: {topic: work, mode: shared, start: earliest}
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: work-done}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: asker}
    spec: {topic: work-done, start: earliest}
  # Registration: three consumers process each sign-up independently.
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: signups}
    spec: {partitions: 3, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: signups-dead}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: welcome-mail}
    spec: {topic: signups, mode: shared, start: earliest, filter: "headers.mail == 'yes'"}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: guide-notice}
    spec: {topic: signups, mode: keyShared, start: earliest, redelivery: {minBackoff: 50ms, maxBackoff: 1s}}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: recommendation}
    spec:
      topic: signups
      mode: shared
      start: earliest
      redelivery: {minBackoff: 20ms, maxBackoff: 1s}
      deadLetter: {maxDeliveries: 3, topic: signups-dead}
  # Checkout: an order, its payment and its change of the stock are published together.
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: shop-orders}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: shop-payments}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: shop-stock}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Topic
    metadata: {name: shop-carts}
    spec: {partitions: 1, replicas: 3}
  - apiVersion: weir.dev/v1alpha1
    kind: Subscription
    metadata: {name: checkout}
    spec: {topic: shop-carts, mode: shared, start: earliest}
