"""A peak of requests becomes a backlog, which is delivered at the declared 1000 a second."""

import time

from story import ack, message, publish, subscriber, v1

backlog = 3000
publish("requests", [message(str(at), "please") for at in range(backlog)])
begun, shown = time.monotonic(), 0
for response in subscriber.Receive(v1.ReceiveRequest(subscription="served"), timeout=60):
    if response.messages:
        ack("served", *response.messages)
    backlog -= len(response.messages)
    took = time.monotonic() - begun
    if took >= shown:
        print(f"{took:5.2f} s, backlog {backlog:4}", "█" * (backlog // 75))
        shown += 0.25
    if not backlog:
        break
assert not backlog and took > 2.5, "faster than was declared"
print(f"3000 requests arrived at once, and were served in {took:.1f} s")
