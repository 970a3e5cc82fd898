"""Takes the pictures of the README and the manual, from three brokers under the load of a small shop."""

import io
import json
import math
import random
import threading
import time

import pytest
from PIL import Image
from playwright.sync_api import expect
from served import Served
from weir import v1
from weir_harness import ROOT

LOAD_SECONDS = 75
DAY_MS = 86_400_000
# Messages a second, and partitions.
TOPICS = {"orders": (120, 3), "clicks": (260, 1), "payments": (60, 1), "signups": (8, 1)}
# The topic, and the messages a second that the consumers can take.
SUBSCRIPTIONS = {
    "shipping": ("orders", 85),
    "mail": ("orders", 1_000),
    "analytics": ("clicks", 2_000),
    "ledger": ("payments", 1_000),
    "welcome": ("signups", 0),
}
REJECTIONS = ["address not found"] * 3 + ["carrier timed out"] * 2 + ["parcel too heavy"]


def order():
    item = random.choice(["coffee", "tea", "cake"])
    value = json.dumps({"id": random.randrange(10**5, 10**6), "item": item, "quantity": random.randint(1, 5)})
    region = v1.Header(name="region", value=random.choice([b"eu", b"us"]))
    return v1.Message(key=f"customer-{random.randrange(900)}".encode(), value=value.encode(), headers=[region])


class Shop(Served):
    def __init__(self, folder):
        super().__init__(folder, brokers=3)
        self.closed = threading.Event()
        self.topic("orders-dead")
        for topic, (_, partitions) in TOPICS.items():
            self.topic(topic, partitions, retention_ms=7 * DAY_MS)
        for name, (topic, _) in SUBSCRIPTIONS.items():
            dead = {"deliveries_max": 5, "dead_letter_topic": "default/orders-dead"} if name == "shipping" else {}
            self.subscription(name, topic, **dead)
        work = [(self.produce, topic) for topic in TOPICS] + [(self.process, name) for name in SUBSCRIPTIONS]
        self.threads = [threading.Thread(target=self.repeat, args=pair) for pair in work]
        for thread in self.threads:
            thread.start()

    def repeat(self, step, name):
        last = time.monotonic()
        while not self.closed.wait(0.5):
            seconds, last = time.monotonic() - last, time.monotonic()
            step(name, min(seconds, 3))

    def produce(self, topic, seconds):
        wave = 1 + 0.4 * math.sin(time.time() / 7 + len(topic))
        count = math.ceil(TOPICS[topic][0] * seconds * wave)
        self.client.publish_all(topic, [order() for _ in range(count)])

    def process(self, name, seconds):
        left = round(SUBSCRIPTIONS[name][1] * seconds)
        while left and (messages := self.pull(name, min(left, 1_000), wait_ms=0)):
            left -= len(messages)
            if name == "shipping" and random.random() < 0.1:
                self.settle(name, [messages.pop()], reject=random.choice(REJECTIONS))
            self.settle(name, messages)

    def stop(self):
        self.closed.set()
        for thread in self.threads:
            thread.join()
        super().stop()


def with_palette(picture):
    """Reduces a picture to 256 colours. Those of large areas stay exact."""
    common = [colour for _, colour in sorted(picture.getcolors(1 << 24), reverse=True)[:32]]
    others = picture.quantize(256 - len(common), Image.Quantize.MAXCOVERAGE)
    indexes = {colour: 256 - len(common) + at for at, colour in enumerate(common)}
    pixels = zip(picture.getdata(), others.getdata(), strict=True)
    others.putdata([indexes.get(colour, index) for colour, index in pixels])
    palette = (others.getpalette() + [0] * 768)[: 3 * (256 - len(common))]
    others.putpalette(palette + [part for colour in common for part in colour])
    return others


def take(page, name):
    picture = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
    picture = with_palette(picture)
    picture.save(ROOT / "docs" / "images" / f"console-{name}.png", optimize=True)


@pytest.mark.pictures
def test_pictures(blank, tmp_path):
    shop = Shop(tmp_path)
    try:
        blank.set_viewport_size({"width": 1200, "height": 900})
        blank.goto(shop.url)
        time.sleep(LOAD_SECONDS)
        blank.reload()
        expect(blank.get_by_role("table", name="Findings")).to_contain_text("no consumer is connected")
        take(blank, "overview")
        blank.emulate_media(color_scheme="dark")
        blank.goto(f"{shop.origin}/subscription?subscription=default/shipping")
        take(blank, "subscription")
        blank.emulate_media(color_scheme="light")
        blank.set_viewport_size({"width": 1200, "height": 640})
        blank.goto(f"{shop.origin}/messages?topic=default/orders&kind=cel&filter=headers.region == 'eu'")
        blank.locator(".message summary").nth(1).click()
        take(blank, "messages")
    finally:
        shop.stop()
