"""Unmodified libraries that use consumer groups. Each test also runs against Redis, which shows
that its expectations are those of the library."""

import asyncio
import contextlib
import datetime
import shutil

import pytest
import redis
import walrus

from harness.cluster import HOST, free_port
from harness.process import TIMEOUT, spawn, wait_until


@pytest.fixture(params=["raftlog", pytest.param("redis", marks=pytest.mark.extended)])
def port(request, cluster):
    if request.param == "raftlog":
        return cluster.start(size=1)[1].client_port
    port = free_port()
    # Debian's redis-check-rdb is redis-server under another name.
    executable = shutil.which("redis-server") or shutil.which("redis-check-rdb")
    settings = ["--bind", HOST, "--port", port, "--save", ""]
    spawn("redis-server", *settings, executable=executable, stdout="redis.stderr")

    def is_ready():
        with contextlib.suppress(redis.ConnectionError), redis.Redis(HOST, port) as client:
            return client.ping()

    wait_until(is_ready, "Redis is ready")
    return port


@pytest.fixture
def faststream():
    return pytest.importorskip("faststream.redis", reason="FastStream needs Python 3.10")


async def until(condition):
    async def poll():
        while not condition():
            await asyncio.sleep(0.02)

    await asyncio.wait_for(poll(), TIMEOUT)


def test_faststream_group_shares_records_and_reclaims_a_failed_one(faststream, port):
    from faststream import AckPolicy

    broker = faststream.RedisBroker(f"redis://{HOST}:{port}", logger=None)
    handled, failed, reclaimed, batches = [], [], [], []

    def subscriber(group, consumer, **options):
        stream = faststream.StreamSub("jobs", group=group, consumer=consumer, **options)
        return broker.subscriber(stream=stream, ack_policy=AckPolicy.NACK_ON_ERROR)

    @subscriber("workers", "a", max_records=2)
    @subscriber("workers", "b", max_records=2)
    @broker.publisher(stream=faststream.StreamSub("results", maxlen=1000))
    async def work(number: int):
        if number == 7:
            failed.append(number)
            raise ValueError("the handler fails")
        handled.append(number)
        return number * 2

    @subscriber("audit", "a", batch=True)
    async def audit(numbers: list[int]):
        batches.extend(numbers)

    async def main(client):
        def pending(group):
            return client.xpending("jobs", group)["pending"]

        async with broker:
            await broker.start()
            for number in range(20):
                await broker.publish(number, stream="jobs")
            await until(lambda: len(handled + failed) == len(batches) == 20)
            await until(lambda: (pending("workers"), pending("audit")) == (1, 0))

            claimer = subscriber("workers", "c", min_idle_time=1)

            @claimer
            async def reclaim(number: int):
                reclaimed.append(number)

            await claimer.start()
            await until(lambda: pending("workers") == 0 and client.xlen("results") == 19)

    with redis.Redis(HOST, port) as client:
        asyncio.run(main(client))
    assert sorted(handled + failed) == batches == list(range(20))
    assert failed == reclaimed == [7]


@pytest.mark.extended
def test_faststream_sentinel_broker_survives_the_loss_of_the_leader(faststream, cluster):
    sentinels = [(node.host, node.client_port) for node in cluster.start()]
    broker = faststream.RedisSentinelBroker(
        sentinels=sentinels, sentinel_master_name="raftlog", logger=None
    )
    handled = set()

    @broker.subscriber(stream=faststream.StreamSub("jobs", group="workers", consumer="a"))
    async def work(text: str):
        handled.add(text)

    async def publish_until_handled(text):
        # A record whose delivery is interrupted stays pending, and this group has no claimer.
        while text not in handled:
            with contextlib.suppress(redis.RedisError):
                await broker.publish(text, stream="jobs")
            await asyncio.sleep(0.1)

    async def main():
        async with broker:
            await broker.start()
            await asyncio.wait_for(publish_until_handled("before"), TIMEOUT)
            cluster.leader().kill()
            await asyncio.wait_for(publish_until_handled("after"), TIMEOUT)

    asyncio.run(main())


def test_walrus_consumer_group(port):
    with walrus.Database(HOST, port) as database:
        group = database.consumer_group("workers", ["a", "b"], consumer="first")
        assert group.create() == {"a": True, "b": True}
        assert group.create() == {"a": False, "b": False}
        ids = [group.a.add({"n": number}) for number in range(4)]
        other = group.b.add({"n": 4})

        assert group.read(count=1) == [
            [b"a", [(ids[0], {b"n": b"0"})]],
            [b"b", [(other, {b"n": b"4"})]],
        ]
        second = group.consumer("second")
        assert [id for id, _ in second.a.read(block=10)] == ids[1:]
        assert not group.read(block=10)
        assert group.a.ack(ids[0]) == 1
        assert group.a.claim(ids[1]) == [(ids[1], {b"n": b"1"})]
        assert [(p["consumer"], p["times_delivered"]) for p in group.a.pending()] == [
            (b"first", 2),
            (b"second", 1),
            (b"second", 1),
        ]
        assert group.a.delete(ids[2]) == 1
        claimed = [(ids[3], {b"n": b"3"})]
        assert group.a.autoclaim("first", 0, start_id=ids[2]) == [b"0-0", claimed, [ids[2]]]
        consumers = {c["name"]: c["pending"] for c in group.a.consumers_info()}
        assert consumers == {b"first": 2, b"second": 0}
        assert group.stream_info()["a"]["length"] == 3
        assert group.a.delete_consumer() == 2

        group.reset()
        assert [id for id, _ in group.a.read()] == [ids[0], ids[1], ids[3]]
        assert group.a.trim(1, approximate=False) == 2
        assert group.destroy() == {"a": 1, "b": 1}
        assert group.a.groups_info() == []


def test_walrus_time_series(port):
    with walrus.Database(HOST, port) as database:
        series = database.time_series("readers", ["events"])
        series.create()
        days = [datetime.datetime(2024, 1, day) for day in (1, 2, 3)]
        for day in days:
            series.events.add({"day": day.day}, id=day)
        assert [message.timestamp for message in series.read()] == days
        series.set_id(days[1])
        assert [message.data for message in series.read()] == [{"day": "3"}]
        assert [message.timestamp for message in series.events[days[1] :]] == days[1:]
