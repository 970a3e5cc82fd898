"""usage: python NAME 'PACKAGE…' | classpath PROJECT | serve weir|rabbitmq|rabbitmq-stomp|activemq FOLDER"""

import os
import re
import signal
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from . import classpath, port_of, python_with, weir
from .reference import activemq, rabbitmq


def print_errors(log: Path) -> None:
    sys.stderr.writelines(re.findall(r"(?m)^.* ERROR .*\n", log.read_text()))


def start(server: str, folder: Path, stack: ExitStack) -> dict[str, int]:
    match server:
        case "weir":
            stack.callback(print_errors, folder / "weir.log")
            [broker] = stack.enter_context(weir(folder, "--amqp=0", WEIR_LOG=os.environ.get("WEIR_LOG", "warn")))
            return {"AMQP_PORT": port_of(broker["amqp"])}
        case "rabbitmq":
            return stack.enter_context(rabbitmq(folder, nodes=int(os.environ.get("RABBITMQ_NODES", "1"))))
        case "rabbitmq-stomp":
            return stack.enter_context(rabbitmq(folder, has_stomp=True))
        case "activemq":
            return stack.enter_context(activemq(folder))
    sys.exit(__doc__)


match sys.argv[1:]:
    case ["python", name, packages]:
        print(python_with(name, packages))
    case ["classpath", project]:
        print(classpath(Path(project)))
    case ["serve", server, folder]:
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        with ExitStack() as stack, suppress(KeyboardInterrupt):
            print(*(f"{name}={port}" for name, port in start(server, Path(folder), stack).items()), flush=True)
            threading.Event().wait()
    case _:
        sys.exit(__doc__)
