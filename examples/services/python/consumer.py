"""Bills the orders of up to four customers at a time. After SIGTERM it finishes those, and leaves the others untouched."""

import logging
import sys

import weir

logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(message)s")
log = logging.getLogger("billing")


def bill(got: weir.v1.ReceivedMessage) -> None:
    log.info("billed %s", got.message.value.decode())


with weir.Client() as client:
    client.subscribe("billing/invoices-python", bill, concurrency=4)
