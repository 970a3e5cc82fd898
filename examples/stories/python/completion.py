"""A requests long work from B, and receives a message when it is done."""

import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from story import ack, channel, consume, headers, message, publish, take, text, v1

requester = v1.RequesterStub(channel)


def work():
    """B replies to requesters that wait, and publishes a message for others."""
    for job in take("worker", 3):
        time.sleep(2 if "slow" in text(job) else 0.05)
        result = message(text(job), f"{text(job)} is done")
        if address := headers(job).get("weir-reply-to"):
            try:
                requester.Reply(v1.ReplyRequest(address=address, message=result))
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.NOT_FOUND:  # the requester no longer waits
                    raise
        else:
            publish("work-done", [result])
        ack("worker", job)


def request(job, seconds):
    """Returns the reply, or None if it is late. Each request has its own inbox."""
    inbox = requester.Inbox(v1.InboxRequest(), timeout=seconds)
    publish("work", [message("a", job, {"weir-reply-to": next(inbox).address})])
    try:
        return text(next(inbox))
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.DEADLINE_EXCEEDED:
            raise
    finally:
        inbox.cancel()


worker = ThreadPoolExecutor().submit(work)
answer = request("a picture", 30)
print("A asked and waited:", answer)
late = request("a slow thing", 1)
print("A did not want to wait that long: it continued, and the late reply is dropped")

publish("work", [message("a", "a film")])
print("A asked for a film and was restarted")
[notice] = consume("asker", 1)
print("A is back, and received:", notice)
assert (answer, late, notice) == ("a picture is done", None, "a film is done")
worker.result()
