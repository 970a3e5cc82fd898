"""`weir serve` with its console, and the calls that give it something to show."""

import json
import subprocess

import weir
from weir import v1
from weir_harness import WEIR, Program, Weir


class Served:
    def __init__(self, folder, brokers=1):
        self.programs = [Weir(folder, f"--brokers={brokers}", "--kafka=0", "--console-allow-changes")]
        printed = self.programs[0].addresses
        self.url = printed["console"]
        self.origin = self.url.partition("/?")[0]
        self.brokers = printed["brokers"]
        self.server = self.brokers[0]["client"]
        self.client = weir.Client(self.server)
        self.admin = v1.AdminStub(self.client.channel)
        self.subscriber = v1.SubscriberStub(self.client.channel)

    def start(self, *command):
        self.programs.append(Program(command, {"WEIR_SERVER": self.server}))
        return self.programs[-1]

    def console(self, *flags):
        """Starts `weir console`, and returns the address that it prints."""
        return json.loads(self.start(WEIR, "console", "--output=json", *flags).read())["console"]

    def weir(self, *arguments):
        command = [WEIR, f"--server={self.server}", "--output=json", *arguments]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    def stop(self):
        self.client.close()
        for program in reversed(self.programs):
            program.kill()

    def topic(self, name, partitions=1, **fields):
        spec = v1.TopicSpec(partitions=partitions, replicas=len(self.brokers), **fields)
        self.admin.ApplyTopic(v1.ApplyTopicRequest(name=name, spec=spec))

    def subscription(self, name, topic, **fields):
        spec = v1.SubscriptionSpec(topic=topic, from_earliest=True, mode=v1.SHARED, **fields)
        self.admin.ApplySubscription(v1.ApplySubscriptionRequest(name=name, spec=spec))

    def publish(self, topic, *values, key=None, **headers):
        headers = [v1.Header(name=name, value=value.encode()) for name, value in headers.items()]
        values = [value.encode() if isinstance(value, str) else value for value in values]
        key = key and key.encode()
        self.client.publish_all(topic, [v1.Message(key=key, value=value, headers=headers) for value in values])

    def pull(self, subscription, count, wait_ms=30_000):
        request = v1.PullMessagesRequest(subscription=subscription, messages_max=count, wait_ms=wait_ms)
        return list(self.subscriber.Pull(request).messages)

    def settle(self, subscription, messages, reject=None):
        ids = {"subscription": subscription, "ack_ids": [message.ack_id for message in messages]}
        if messages and reject:
            self.subscriber.NackIds(v1.NackIdsRequest(reject=reject, **ids))
        elif messages:
            self.subscriber.AcknowledgeIds(v1.AcknowledgeIdsRequest(**ids))

    def consume(self, subscription, count, reject=None):
        """Acknowledges or rejects the next messages, and returns their values."""
        values = []
        while len(values) < count:
            messages = self.pull(subscription, count - len(values))
            assert messages, "no message is delivered"
            self.settle(subscription, messages, reject)
            values += [message.message.value.decode() for message in messages]
        return values

    def backlog(self, subscription):
        return self.weir("subscription", "describe", subscription)["backlog"]

    def stored(self, topic):
        return sum(partition["highWatermark"] for partition in self.weir("topic", "describe", topic)["assignment"])
