"""Adapter for RocketMQ's Python client; see ../README.md."""

import collections
import importlib.metadata
import itertools
import json
import math
import os
import queue
import sys
import threading
import time

import rocketmq
from rocketmq.grpc_protocol import FilterType, TransactionResolution

clients, opening = {}, collections.defaultdict(threading.Lock)
output, numbers = threading.Lock(), itertools.count()


def emit(line):
    with output:
        print(json.dumps(line), flush=True)


def configuration(request):
    return rocketmq.ClientConfiguration(request["address"], rocketmq.Credentials(), "", 15)


def seconds(ms):
    """The library takes whole seconds."""
    return math.ceil(ms / 1000)


class Checker(rocketmq.TransactionChecker):
    def __init__(self, client: str) -> None:
        self.client = client

    def check(self, message: rocketmq.Message) -> int:
        emit({"client": self.client, "message": {"value": message.body.decode()}})
        return int(TransactionResolution.Value(message.properties["check"]))


def producer(request):
    with opening[request["client"]]:
        if request["client"] not in clients:
            checker = Checker(request["client"])
            opened = rocketmq.Producer(configuration(request), (request["topic"],), checker)
            opened.startup()
            clients[request["client"]] = opened
    return clients[request["client"]]


def publish(request):
    message = rocketmq.Message()
    message.topic, message.body = request["topic"], request["value"].encode()
    for field, name in [("key", "message_group"), ("tag", "tag"), ("priority", "priority")]:
        if request.get(field) is not None:
            setattr(message, name, request[field])
    if "deliver_at_ms" in request:
        message.delivery_timestamp = seconds(request["deliver_at_ms"])
    for name, value in request.get("properties", {}).items():
        message.add_property(name, value)
    if "transaction" in request:
        transaction = producer(request).begin_transaction()
        producer(request).send(message, transaction)
        if request["transaction"] == "commit":
            transaction.commit()
        elif request["transaction"] == "rollback":
            transaction.rollback()
        return {}
    return {"handle": producer(request).send(message).recall_handle}


class Consumer(rocketmq.MessageListener):
    def __init__(self, request):
        self.request, self.held, self.ends, self.is_open = request, {}, {}, True
        selected = rocketmq.FilterExpression(request.get("tags", "*"))
        if "sql" in request:
            selected = rocketmq.FilterExpression(request["sql"], FilterType.SQL)
        group, topics = request["subscription"], {request["topic"]: selected}
        if request.get("push"):
            self.client = rocketmq.PushConsumer(configuration(request), group, self, topics)
        else:
            self.client = rocketmq.SimpleConsumer(configuration(request), group, topics, 1)
        clients[request["client"]] = self
        self.client.startup()
        self.polling = threading.Thread(target=self.poll)
        self.polling.start()

    def hold(self, message, held):
        ack = str(next(numbers))
        self.held[ack] = held
        self.ends[ack] = time.monotonic() + self.request["deadline_ms"] / 1000
        fields = {"ack": ack, "key": message.message_group, "value": message.body.decode()}
        fields["attempt"] = message.delivery_attempt
        emit({"client": self.request["client"], "message": fields})

    def consume(self, message):
        outcome = queue.Queue()
        self.hold(message, outcome)
        results = rocketmq.ConsumeResult
        return results.SUCCESS if outcome.get() == "ack" else results.FAILURE

    def poll(self):
        while self.is_open and not self.request.get("push"):
            leased = sum(end > time.monotonic() for end in list(self.ends.values()))
            room = min(32, self.request["outstanding"] - leased)
            if room <= 0:
                time.sleep(0.02)
                continue
            try:
                for message in self.client.receive(room, seconds(self.request["deadline_ms"])) or []:
                    self.hold(message, message)
            except Exception:
                time.sleep(0.1)

    def settle(self, request):
        ack, how = request["ack"], request["as"]
        if how == "extend":
            self.ends[ack] = time.monotonic() + request["deadline_ms"] / 1000
            self.client.change_invisible_duration(self.held[ack], seconds(request["deadline_ms"]))
            return
        held, _ = self.held.pop(ack), self.ends.pop(ack)
        if self.request.get("push"):
            held.put(how)
        elif how == "ack":
            self.client.ack(held)
        else:
            self.client.change_invisible_duration(held, seconds(request.get("delay_ms") or 0))

    def shutdown(self):
        self.is_open = False
        self.polling.join()
        self.client.shutdown()


def perform(request):
    match request["do"]:
        case "hello":
            library = "rocketmq-python-client"
            version = importlib.metadata.version(library)
            return {"library": f"{library} {version}", "can": ["deadline", "delay", "extend"]}
        case "publish":
            return publish(request)
        case "recall":
            producer(request).recall_message(request["topic"], request["handle"])
        case "receive":
            Consumer(request)
        case "settle":
            clients[request["client"]].settle(request)
        case "close":
            clients.pop(request["client"]).shutdown()
    return {}


def answer(request):
    try:
        emit({"id": request["id"], "ok": perform(request)})
    except Exception as error:
        # The library repeats requests, so only a message that is too large was certainly refused.
        kind = "refused" if "PayloadTooLarge" in type(error).__name__ else "unknown"
        emit({"id": request["id"], "error": {"kind": kind, "reason": repr(error)}})


for line in sys.stdin:
    threading.Thread(target=answer, args=(json.loads(line),)).start()
os._exit(0)
