"""Futures, threads and event loops in the Python package."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
import weir
from cluster import Cluster
from weir import v1
from weir_harness import PATIENCE, until


@pytest.fixture(autouse=True)
def environment_without_leaked_threads(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    for name, value in cluster.variables.items():
        monkeypatch.setenv(name, value)
    cluster.subscription("mailer", mode=v1.SHARED, ack_deadline_ms=4_000)
    yield
    until(lambda: not any(thread.name.startswith("weir") for thread in threading.enumerate()))


def test_a_failure_is_reported_by_its_future_by_flush_or_by_close() -> None:
    with weir.Client() as client, client.publisher("absent") as publisher:
        publisher.publish("flushed")
        with pytest.raises(weir.Error, match="NO_TOPIC"):
            publisher.flush()
        publisher.flush()
        assert publisher.publish("read").exception().reason == "NO_TOPIC"
    with pytest.raises(ValueError, match="closed"):
        publisher.publish("late")
    with pytest.raises(ValueError, match="closed"):
        client.publish("orders", "late")

    with pytest.raises(weir.Error, match="NO_TOPIC"), weir.Client() as client:
        client.publisher("absent").publish("unread")


def test_callbacks_may_publish_and_wait_although_the_buffer_is_full(cluster: Cluster) -> None:
    with weir.Client() as client:
        publisher = client.publisher("orders", buffer_bytes=300)
        with pytest.raises(TypeError):
            publisher.publish({"no": "bytes"})
        for _ in range(20):
            publisher.publish("first").add_done_callback(lambda _: publisher.publish("second").result())
    assert cluster.stored() == 40


def test_threads_share_a_publisher_and_keep_their_order(cluster: Cluster) -> None:
    with weir.Client() as client, ThreadPoolExecutor(4) as pool:
        publisher = client.publisher("orders", buffer_bytes=10_000)
        futures = list(pool.map(lambda key: [publisher.publish(f"{key}{number}") for number in range(300)], "abcd"))

    places = cluster.places()
    for key, own in zip("abcd", futures):
        assert sorted(future.result() for future in own) == [places[f"{key}{number}"] for number in range(300)]


def test_a_handler_runs_in_the_calling_thread_and_its_published_message_decides(cluster: Cluster) -> None:
    cluster.topic("invoices")
    cluster.publish("a")
    stop = threading.Event()
    threads = []

    def forward(got: v1.ReceivedMessage) -> weir.PublishFuture:
        threads.append(threading.current_thread())
        if got.delivery_attempt > 1:
            stop.set()
        return client.publisher("invoices" if stop.is_set() else "absent").publish("x")

    with weir.Client() as client:
        client.subscribe("mailer", forward, stop=stop)
    assert threads == [threading.current_thread()] * 2
    assert (cluster.position(), cluster.stored("invoices")) == (1, 1)


def test_an_interrupted_handler_keeps_the_earlier_acknowledgements(cluster: Cluster) -> None:
    def handle(got: v1.ReceivedMessage) -> None:
        if got.offset == 2:
            raise KeyboardInterrupt

    cluster.publish(*"abcd")
    with pytest.raises(KeyboardInterrupt), weir.Client() as client:
        client.subscribe("mailer", handle)
    assert cluster.position() == 2


def test_closing_the_client_ends_its_consumers_readers_and_requests(cluster: Cluster) -> None:
    with ThreadPoolExecutor(3) as pool, weir.Client() as client:
        consumer = pool.submit(client.subscribe, "mailer", lambda _: None, concurrency=3)
        reader = pool.submit(list, client.read("orders", follow=True))
        request = pool.submit(client.request, "orders", "unanswered", timeout=600)
        until(lambda: cluster.position() == 1)

    consumer.result()
    assert isinstance(reader.exception(), weir.Error)
    assert isinstance(request.exception(), (weir.Error, ValueError))


def test_tasks_keep_their_order_at_a_full_buffer_and_a_cancelled_one_harms_no_other() -> None:
    async def publish() -> list[weir.Position]:
        async with weir.aio.Client() as client, client.publisher("orders", buffer_bytes=3_000) as publisher:
            tasks = [asyncio.create_task(publisher.publish_and_wait("x" * (number % 7 * 100))) for number in range(100)]
            await asyncio.sleep(0)
            tasks.pop(50).cancel()  # waits for room
            tasks.pop(0).cancel()  # is buffered
            return await asyncio.gather(*tasks)

    assert [position.offset for position in asyncio.run(publish())] == list(range(1, 99))


@pytest.mark.parametrize(("cancellations", "acknowledged"), [(1, 1), (2, 0)])
def test_only_a_second_cancellation_reaches_the_handlers(cluster: Cluster, cancellations: int, acknowledged: int) -> None:
    started = asyncio.Event()
    may_return = asyncio.Event()

    async def handle(_: v1.ReceivedMessage) -> None:
        started.set()
        await may_return.wait()

    async def cancel() -> None:
        async with weir.aio.Client() as client:
            task = asyncio.create_task(client.subscribe("mailer", handle))
            await asyncio.wait_for(started.wait(), PATIENCE)
            for _ in range(cancellations):
                task.cancel()
                await asyncio.sleep(0)
            may_return.set()
            with pytest.raises(asyncio.CancelledError):
                await task
        assert len(asyncio.all_tasks()) == 1

    cluster.publish("a", "b")
    asyncio.run(cancel())
    assert cluster.position() == acknowledged


def test_concurrent_requests_get_their_own_replies() -> None:
    async def ask() -> list[v1.Message]:
        async with weir.aio.Client() as client:
            responder = client.subscribing("mailer", lambda got: client.reply(got, got.message.value), concurrency=8)
            async with responder:
                return await asyncio.gather(*(client.request("orders", str(n), timeout=PATIENCE) for n in range(80)))

    assert [int(reply.value) for reply in asyncio.run(ask())] == list(range(80))


def test_the_error_of_a_background_consumer_ends_its_task_and_its_block() -> None:
    async def subscribe() -> None:
        async with weir.aio.Client() as client, client.subscribing("absent", print) as task:
            await asyncio.wait([task], timeout=PATIENCE)

    with pytest.raises(weir.Error, match="NO_SUBSCRIPTION"):
        asyncio.run(subscribe())


@pytest.mark.long
def test_a_blocked_loop_keeps_its_leases(cluster: Cluster) -> None:
    stop = asyncio.Event()
    stolen = []

    def block(_: v1.ReceivedMessage) -> None:
        stolen.extend(cluster.pull("mailer", wait_ms=6_000))
        stop.set()

    async def subscribe() -> None:
        async with weir.aio.Client() as client:
            await client.subscribe("mailer", block, stop=stop)

    cluster.publish("a", "b")
    asyncio.run(subscribe())
    assert (stolen, cluster.position()) == ([], 1)
