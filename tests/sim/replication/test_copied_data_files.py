"""A member started from a copied data directory keeps the data and catches up before it votes."""

from __future__ import annotations

import asyncio

import pytest

from sim.cluster import SimNode
from sim.replicas import SimReplicas, address, set_of


def _ids(replicas: SimReplicas) -> list[str]:
    return [node.member.engine.member.id for node in replicas.nodes if node.is_on]


async def _insert(replicas: SimReplicas, number: int) -> None:
    await replicas.client.write("db", {"insert": "c", "documents": [{"_id": number}]})


def _count(node: SimNode) -> int:
    (found,) = [one for one in node.member.engine.catalog.all() if one.ns == "db.c"]
    return len(found.records)


def _copy(source: SimNode, target: SimNode) -> None:
    """Copy the files of a machine that is off, or all of them at one moment."""
    target.machine.disk = source.machine.disk.copy()


@pytest.mark.long
@pytest.mark.parametrize("original_is_up", [True, False])
@pytest.mark.parametrize("of_primary", [True, False])
def test_a_member_is_brought_up_to_date_by_a_copy_of_another(
    *, of_primary: bool, original_is_up: bool
) -> None:
    async def script(replicas: SimReplicas) -> None:
        await _insert(replicas, 1)
        target, other = replicas.others()
        source = replicas.primary() if of_primary else other
        before = _ids(replicas)
        target.cut_power()
        await _insert(replicas, 2)
        await replicas.settled()
        if original_is_up:
            _copy(source, target)
            await target.start()
        else:
            source.cut_power(keeps_cache=True)
            _copy(source, target)
            await target.start()
            await asyncio.sleep(5.0)
            assert not any(set_of(node).is_primary for node in replicas.nodes if node.is_on)
            await source.start()
        await replicas.settled()
        after = _ids(replicas)
        assert len(set(after)) == 3
        assert [new for new in after if new not in before] == [target.member.engine.member.id]
        replicas.client.primary = None
        await _insert(replicas, 3)
        await replicas.settled()
        assert [_count(node) for node in replicas.nodes] == [3, 3, 3]

    SimReplicas(3).run(script)


@pytest.mark.sweep("False")
@pytest.mark.parametrize("original_is_up", [True, False])
def test_a_new_member_begins_with_a_copy(*, original_is_up: bool) -> None:
    async def script(replicas: SimReplicas) -> None:
        await _insert(replicas, 1)
        await replicas.settled()
        source, new = replicas.others()[0], replicas.add_machine()
        if not original_is_up:
            source.cut_power(keeps_cache=True)
        _copy(source, new)
        await new.start()
        await asyncio.sleep(3.0)
        config = set_of(replicas.primary()).config
        assert config is not None
        document = config.document()
        document["members"].append({"_id": 9, "host": address(new)})
        document["version"] += 1
        await replicas.client.sure("admin", {"replSetReconfig": document})
        if not original_is_up:
            await source.start()
        await replicas.settled()
        assert len(set(_ids(replicas))) == 4
        assert _count(new) == 1

    SimReplicas(3).run(script)


def test_a_copy_of_a_single_member_set_is_not_a_second_primary() -> None:
    async def script(replicas: SimReplicas) -> None:
        await _insert(replicas, 1)
        copy = replicas.add_machine()
        _copy(replicas.nodes[0], copy)
        await copy.start()
        await asyncio.sleep(10.0)
        assert replicas.primary() is replicas.nodes[0]

    SimReplicas(1).run(script)


@pytest.mark.long
def test_a_data_directory_restored_in_place_works_as_before() -> None:
    """The directory is at its original address, so no other member has its id."""

    async def script(replicas: SimReplicas) -> None:
        await _insert(replicas, 1)
        await replicas.settled()
        before = _ids(replicas)
        for node in replicas.nodes:
            node.cut_power(keeps_cache=True)
            node.machine.disk = node.machine.disk.copy()
        for node in replicas.nodes:
            await node.start()
        await replicas.settled()
        assert _ids(replicas) == before

    SimReplicas(3).run(script)
