"""Publishes five orders a second, until SIGTERM."""

import signal
import threading
import time

import weir

stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())
with weir.Client() as client, client.publisher("shop/orders") as orders:  # its end waits for all orders
    number = 0
    while not stop.is_set():
        number += 1
        orders.publish(f"order {number} from python", key=f"customer-{number % 10}")
        time.sleep(0.2)
