"""Uses aio-pika's robust connection: concurrent confirms, returns, dead letters, transactions and its RPC pattern."""

import asyncio
import os
import uuid

import aio_pika
from aio_pika import Message
from aio_pika.exceptions import ChannelNotFoundEntity, PublishError
from aio_pika.patterns import RPC


def unique(name):
    return f"{name}-{uuid.uuid4()}"


async def raises(error, call):
    try:
        await call
    except error:
        return True
    return False


async def take(queue, count):
    messages = []
    async with queue.iterator() as deliveries:
        async for message in deliveries:
            async with message.process():
                messages.append(message)
            if len(messages) == count:
                break
    return messages


async def confirms(connection):
    channel = await connection.channel(on_return_raises=True)
    await channel.set_qos(prefetch_count=10)
    exchange = await channel.declare_exchange(unique("orders"), aio_pika.ExchangeType.TOPIC)
    queue = await channel.declare_queue(unique("orders"), durable=True)
    await queue.bind(exchange, "order.*")
    await asyncio.gather(*(exchange.publish(Message(b"", headers={"n": n}), "order.new") for n in range(500)))
    assert [message.headers["n"] for message in await take(queue, 500)] == list(range(500))
    assert await raises(PublishError, exchange.publish(Message(b""), "other"))


async def dead_letters(connection):
    channel = await connection.channel()
    dead = await channel.declare_queue(exclusive=True)
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.name}
    queue = await channel.declare_queue(unique("expiring"), durable=True, arguments=arguments)
    await channel.default_exchange.publish(Message(b"old", expiration=0.1), queue.name)
    [message] = await take(dead, 1)
    assert (message.body, message.headers["x-death"][0]["reason"]) == (b"old", "expired")


async def transactions(connection):
    channel = await connection.channel(publisher_confirms=False)
    queue = await channel.declare_queue(unique("ledger"), durable=True)
    transaction = channel.transaction()
    await transaction.select()
    await channel.default_exchange.publish(Message(b"dropped"), queue.name)
    await transaction.rollback()
    async with channel.transaction():
        await channel.default_exchange.publish(Message(b"kept"), queue.name)
    assert (await queue.get(no_ack=True)).body == b"kept"
    assert await queue.get(fail=False) is None


async def remote_calls(connection):
    async def multiply(*, a, b):
        return a * b

    name = unique("multiply")
    server, client = await RPC.create(await connection.channel()), await RPC.create(await connection.channel())
    await server.register(name, multiply, auto_delete=True)
    assert await asyncio.gather(*(client.call(name, {"a": a, "b": 2}) for a in range(5))) == [0, 2, 4, 6, 8]


async def channel_errors(connection):
    channel = await connection.channel()
    assert await raises(ChannelNotFoundEntity, channel.get_queue(unique("none")))
    await (await connection.channel()).declare_queue(exclusive=True)


async def main():
    for part in (confirms, dead_letters, transactions, remote_calls, channel_errors):
        print(part.__name__, flush=True)
        async with await aio_pika.connect_robust(os.environ["AMQP_URL"]) as connection:
            await asyncio.wait_for(part(connection), 60)


asyncio.run(main())
