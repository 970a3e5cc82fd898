"""Counts words exactly once with Quix Streams. See "Kafka's applications" in ../README.md."""

import os
import sys
import threading

from confluent_kafka import KafkaError, KafkaException
from quixstreams import Application, State


def count(_word: str, state: State) -> str:
    total = state.get("total", 0) + 1
    state.set("total", total)
    return str(total)


def stop_with_input(app: Application) -> None:
    sys.stdin.read()
    app.stop()


def main(servers: str, state_folder: str) -> None:
    # The timeouts only shorten the waits for a killed instance.
    app = Application(
        servers,
        consumer_group="words",
        state_dir=state_folder,
        processing_guarantee="exactly-once",
        auto_offset_reset="earliest",
        commit_interval=0.5,
        consumer_extra_config={"session.timeout.ms": 10_000},
        producer_extra_config={"transaction.timeout.ms": 10_000},
    )
    lines = app.dataframe(app.topic("lines", value_deserializer="str"))
    words = lines.apply(str.split, expand=True).group_by(lambda word: word, "word", key_serializer="str", key_deserializer="str")
    words.apply(count, stateful=True).to_topic(app.topic("counts", key_serializer="str", value_serializer="str"))
    threading.Thread(target=stop_with_input, args=[app], daemon=True).start()
    try:
        app.run()
    except KafkaException as error:
        # Quix ends if its session expires, as it can while Kafka replaces a coordinator. Weir must keep the member.
        if os.environ.get("AGAINST") != "kafka" or error.args[0].code() != KafkaError.UNKNOWN_MEMBER_ID:
            raise
        os.execv(sys.executable, sys.orig_argv)


main(*sys.argv[1:])
