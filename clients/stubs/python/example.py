import weir
from weir import v1

channel = weir.channel()  # WEIR_SERVER: any broker, or the Service
publisher, subscriber = v1.PublisherStub(channel), v1.SubscriberStub(channel)
order = v1.Message(key=b"customer-7", value=b"two coffees")
publisher.Publish(v1.PublishRequest(topic="orders", messages=[order], message_id="order-5"))
for got in weir.receive(subscriber, "mailer"):
    print(got.message.value.decode(), flush=True)
    subscriber.AcknowledgeIds(v1.AcknowledgeIdsRequest(subscription="mailer", ack_ids=[got.ack_id]))
