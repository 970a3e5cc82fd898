"""New consumers start without any change of the publisher: at the end, the beginning, or a time."""

import time

from story import consume, message, publish, pull, subscribe, subscriber, v1

prices = [f"price {at}" for at in range(25)]
messages = [message("coffee", price) for price in prices]
publish("prices", messages[:10])
time.sleep(0.05)
noon = int(time.time() * 1000)
time.sleep(0.05)
publish("prices", messages[10:20])
print("20 prices were published before anybody subscribed")

subscribe("archive", topic="prices", from_earliest=True)
subscribe("ticker", topic="prices")
subscribe("report", topic="prices")
subscriber.Seek(v1.SeekRequest(subscription="report", partition=0, time_ms=noon))
print("three consumers started: at the beginning, at the end, and at noon")

publish("prices", messages[20:])
for name, first in [("archive", 0), ("ticker", 20), ("report", 10)]:
    received = consume(name, 25 - first)
    assert received == prices[first:] and not pull(name), received
    print(f"the {name} has the {len(received)} prices from {received[0]} on")
