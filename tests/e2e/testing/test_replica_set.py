"""Fault injection in a `psdb.testing` replica set, as observed through a driver."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from pymongo import MongoClient, ReadPreference
from pymongo.errors import DuplicateKeyError, OperationFailure, PyMongoError

from psdb.testing import Fault, ReplicaSet
from support import search_kit
from support.waiting import wait_until

Client = MongoClient[dict[str, Any]]


@pytest.fixture(scope="module")
def client(replica_set: ReplicaSet) -> Client:
    return replica_set.client()


@pytest.fixture(autouse=True)
def _whole(replica_set: ReplicaSet) -> Iterator[None]:
    yield
    replica_set.reset()


def direct(address: str) -> Client:
    return MongoClient(f"mongodb://{address}/", directConnection=True, socketTimeoutMS=300)


LOSSES: dict[str, Callable[[ReplicaSet], Fault]] = {
    "kill": lambda replica_set: replica_set.kill_primary(),
    "step down": lambda replica_set: replica_set.step_down(),
    "pause": lambda replica_set: replica_set.pause(replica_set.primary),
    "partition": lambda replica_set: replica_set.partition([replica_set.primary]),
    "full disk": lambda replica_set: replica_set.full_disk(replica_set.primary),
}


@pytest.mark.sweep("step down")
@pytest.mark.parametrize("how", LOSSES)
def test_writes_survive_the_loss_of_the_primary(
    replica_set: ReplicaSet, client: Client, how: str
) -> None:
    items = client.shop.items
    items.insert_one({"_id": 1})
    before = replica_set.primary
    with LOSSES[how](replica_set) as fault:
        assert fault.members == (before,)
        if how == "pause":  # a driver waits for an answer, as it must
            assert replica_set.wait_for_primary() != before
        items.insert_one({"_id": 2})
        assert replica_set.primary != before
        assert items.count_documents({}) == 2

    def is_whole() -> bool:
        with direct(before) as old:
            found = old.get_database("shop", read_preference=ReadPreference.NEAREST).items
            return found.count_documents({}) == 2

    wait_until(is_whole, "the member has what it missed")


@pytest.mark.long
def test_a_change_stream_survives_a_kill(replica_set: ReplicaSet) -> None:
    # PyMongo waits this long for the cursor's member before it tries another one.
    items = replica_set.client(serverSelectionTimeoutMS=1500).shop.items
    items.insert_one({"_id": 1})
    with items.watch(max_await_time_ms=100) as stream:
        items.insert_one({"_id": 2})
        assert stream.next()["documentKey"] == {"_id": 2}
        with replica_set.kill_primary():
            items.insert_one({"_id": 3})
            assert stream.next()["documentKey"] == {"_id": 3}


@pytest.mark.long
def test_a_minority_cannot_write(replica_set: ReplicaSet) -> None:
    first, *others = replica_set.members
    with replica_set.partition([first], [others[0]], [others[1]]):

        def nobody_leads() -> bool:
            return not any(
                direct(member).admin.command("hello")["isWritablePrimary"]
                for member in replica_set.members
            )

        wait_until(nobody_leads, "nobody leads")
    assert replica_set.wait_for_primary() in replica_set.members


def test_delays_add_up_and_are_healed(replica_set: ReplicaSet, client: Client) -> None:
    def seconds() -> float:
        began = asyncio.new_event_loop().time()
        client.shop.items.insert_one({})
        return asyncio.new_event_loop().time() - began

    with replica_set.delay(100):
        assert seconds() > 0.2  # to a secondary, and back
    replica_set.delay(100)
    replica_set.heal()
    wait_until(lambda: seconds() < 0.2, "it is quick again")


@pytest.mark.long
def test_a_slow_disk_delays_acknowledgments(replica_set: ReplicaSet, client: Client) -> None:
    def seconds() -> float:
        began = time.monotonic()
        client.shop.items.insert_one({})
        return time.monotonic() - began

    with replica_set.slow_disk(replica_set.primary, 300):
        assert seconds() > 0.3
    wait_until(lambda: seconds() < 0.2, "it is quick again")


def test_a_command_fails_the_requested_number_of_times(
    replica_set: ReplicaSet, client: Client
) -> None:
    items = client.shop.items
    replica_set.fail_command("insert", code=11000, times=1)
    with pytest.raises(DuplicateKeyError):
        items.insert_one({})
    items.insert_one({})
    with replica_set.fail_command("insert", "update", code=8000), pytest.raises(OperationFailure):
        items.insert_one({})
    replica_set.fail_command("insert", close_connection=True, times=1)
    items.insert_one({})  # the driver's second attempt
    replica_set.fail_command("insert", code=10107, times=1)
    items.insert_one({})
    assert items.count_documents({}) == 3
    with pytest.raises(ValueError, match="one of code, close_connection and block_ms"):
        replica_set.fail_command("insert")


@pytest.mark.long
def test_a_paused_member_is_silent_and_keeps_its_sockets(replica_set: ReplicaSet) -> None:
    with direct(replica_set.secondaries[0]) as one:
        one.admin.command("ping")
        with replica_set.pause(replica_set.secondaries[0]), pytest.raises(PyMongoError) as outcome:
            one.admin.command("ping")
        assert "timed out" in str(outcome.value)


def test_a_member_is_named_as_pymongo_names_it(replica_set: ReplicaSet, client: Client) -> None:
    client.admin.command("ping")
    address = client.primary
    assert address is not None
    with replica_set.pause(address) as fault:
        assert fault.member == f"{address[0]}:{address[1]}"
    replica_set.restart(address)
    assert replica_set.wait_for_primary() != fault.member


def test_reset_ends_faults_and_drops_databases(replica_set: ReplicaSet, client: Client) -> None:
    client.shop.items.insert_one({})
    killed = replica_set.kill(replica_set.secondaries[0])
    replica_set.delay(20)
    replica_set.reset()
    assert client.list_database_names() == ["admin", "config", "local"]
    assert direct(killed.member).admin.command("ping")["ok"] == 1
    killed.end()  # a second time does nothing


@pytest.mark.long
def test_faults_work_from_async_code() -> None:
    async def run() -> None:
        async with ReplicaSet(1, durability="none", parameters={"ttlMonitorEnabled": False}) as one:
            client = one.async_client()
            outcome = await client.admin.command("getParameter", ttlMonitorEnabled=1)
            assert outcome["ttlMonitorEnabled"] is False
            await client.shop.items.insert_one({"_id": 1})
            async with one.kill_primary():
                pass
            assert await client.shop.items.find_one() == {"_id": 1}

    asyncio.run(run())


def test_threads_may_inject_faults_concurrently(replica_set: ReplicaSet) -> None:
    found: list[str] = []
    threads = [threading.Thread(target=lambda: found.append(replica_set.primary)) for _ in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == [replica_set.primary] * 5


@pytest.mark.long
def test_a_search_delay_hides_writes_until_it_ends(replica_set: ReplicaSet, client: Client) -> None:
    items, search = client.shop.items, [search_kit.nearest([1, 0, 0, 0])]
    items.insert_one({"_id": 1, "v": [1, 0, 0, 0]})
    items.create_search_index(search_kit.vector_index())
    with replica_set.search_delay(3_600_000):
        items.insert_one({"_id": 2, "v": [0, 1, 0, 0]})
        assert [item["_id"] for item in items.aggregate(search)] == [1]
    assert [item["_id"] for item in items.aggregate(search)] == [1, 2]
