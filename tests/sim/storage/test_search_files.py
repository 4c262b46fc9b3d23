"""Stored search indexes are reused when they are current, and never produce stale hits."""

from __future__ import annotations

import asyncio
import copy
import errno
import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_query.search.fulltext import definition
from psdb_query.search.fulltext.index import indexer
from psdb_query.search.projection import Projection
from psdb_query.search.segments.builders import SegmentBuilder
from psdb_store.files.derived import remove_derived
from psdb_store.options import StoreOptions
from sim.replicas import SimReplicas
from sim.workloads.search_history import History, create, run_on
from support import search_kit as kit
from support.search_kit import matching
from support.slices import seeds
from support.thresholds import shrunk

DERIVED = "/data/derived"
EAGER = {
    "psdb_query.search.segments.paged.PAGE_BYTES": 64,
    "psdb_shardsvr.search.upkeep.SPILL_BYTES": 1,
}


class Scenario(History):
    """A single member with all kinds of indexes.

    Attributes:
        compared, indexed: The number of documents that the indexes have read and have added.
    """

    compared = indexed = 0

    @property
    def node(self) -> Any:
        return self.replicas.nodes[0]

    def files(self) -> dict[str, bytes]:
        files = self.node.machine.disk.files()
        return {path: data for path, data in files.items() if path.startswith(DERIVED)}

    async def verify(self) -> None:
        for _ in range(3):
            await self.check(self.node)

    async def start(self) -> None:
        self.compared = self.indexed = 0
        await self.node.start()
        await self.replicas.settled()
        await self.verify()

    async def command(self, command: kit.Doc, db: str = "db") -> kit.Doc:
        return await self.replicas.client.sure(db, command)


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    def run(script: Callable[[Scenario], Awaitable[None]], seed: int = 1, **options: Any) -> None:
        replicas = SimReplicas(1, seed)
        replicas.nodes[0].store_options = StoreOptions(**options)
        scenario = Scenario(replicas, seed)
        for owner, name, counter in (
            (Projection, "of", "compared"),
            (SegmentBuilder, "add_root", "indexed"),
        ):
            monkeypatch.setattr(owner, name, counting(getattr(owner, name), scenario, counter))

        async def main(_: SimReplicas) -> None:
            await create(replicas, kit.ALL_INDEXES)
            for _ in range(3):
                await scenario.write()
                await scenario.verify()
            await script(scenario)

        with shrunk(EAGER):
            replicas.run(main)

    return run


def counting(function: Any, scenario: Scenario, counter: str) -> Any:
    def counted(*arguments: Any, **options: Any) -> Any:
        setattr(scenario, counter, getattr(scenario, counter) + 1)
        return function(*arguments, **options)

    return counted


@pytest.mark.long
def test_a_clean_restart_reads_no_document(play: Any) -> None:
    async def script(s: Scenario) -> None:
        for _ in range(2):
            await s.command({"insert": "other", "documents": [{}]})
            await s.node.stop()
            await s.start()
            assert (s.compared, s.indexed) == (0, 0)
            await s.write()

    play(script)


def test_after_a_crash_only_changed_documents_are_indexed(play: Any) -> None:
    async def script(s: Scenario) -> None:
        await asyncio.sleep(11)
        await s.command({"insert": "c", "documents": [{"_id": 99, "t": "ant"}]})
        await s.command({"delete": "c", "deletes": [{"q": {"_id": min(s.documents)}, "limit": 1}]})
        del s.documents[min(s.documents)]
        s.documents[99] = {"t": "ant"}
        s.node.cut_power(keeps_cache=True)
        await s.start()
        assert s.indexed == len(kit.ALL_INDEXES)
        await asyncio.sleep(75)  # a checkpoint, and then the manifest
        s.node.cut_power(keeps_cache=True)
        await s.start()
        assert s.compared == 0

    play(script)


@pytest.mark.long
def test_files_of_another_time_give_no_stale_hits(play: Any) -> None:
    async def script(s: Scenario) -> None:
        states = []
        for _ in range(2):
            await s.node.stop()
            states.append((s.node.machine.disk.copy(), s.files(), copy.deepcopy(s.documents)))
            await s.start()
            await s.write()
        for (disk, _, documents), (_, files, _) in (states, states[::-1]):
            s.node.cut_power()
            s.node.machine.disk, s.documents = disk, documents
            remove_derived(disk, DERIVED)
            disk.load(files)
            await s.start()
            assert 0 < s.indexed < s.compared
            await s.write()
            await s.verify()

    play(script)


def test_another_version_of_the_analyzers_rebuilds(play: Any, monkeypatch: Any) -> None:
    async def script(s: Scenario) -> None:
        await s.node.stop()
        monkeypatch.setattr(definition, "analysis_version", lambda: "next")
        await s.start()
        assert s.indexed == len(s.documents)

    play(script)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_SIM_SEEDS", 1, 6))
def test_damaged_or_deleted_files_are_rebuilt(play: Any, seed: int) -> None:
    async def script(s: Scenario) -> None:
        rng = random.Random(seed)

        def damage() -> None:
            disk = s.node.machine.disk
            for path, data in s.files().items():
                at = rng.randrange(len(data))
                damaged = [data, data[:at], data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]]
                disk.put(path, rng.choices(damaged, [6, 1, 6])[0])
            if rng.random() < 0.3:
                remove_derived(disk, DERIVED)

        for _ in range(3):
            await s.node.stop()
            damage()
            await s.start()
            await s.write()
            await asyncio.sleep(1)
            damage()
            await s.verify()

    play(script, seed, cache_bytes=0)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_SIM_SEEDS", 1, 6))
def test_a_power_failure_while_saving(play: Any, seed: int) -> None:
    async def script(s: Scenario) -> None:
        for _ in range(4):
            await s.write()
            s.node.cut_power_at(s.rng.randint(1, 40), keeps_cache=s.rng.random() < 0.5)
            await asyncio.sleep(25)
            s.node.cut_power()
            await s.start()

    play(script, seed, cache_bytes=random.Random(seed).choice([0, 20_000, 10**8]))


def test_an_index_that_cannot_be_written_stays_in_memory(play: Any) -> None:
    async def script(s: Scenario) -> None:
        def refuse(_: str, path: str) -> None:
            if path.startswith(DERIVED):
                raise OSError(errno.ENOSPC, "No space left on device")

        s.node.machine.disk.before = refuse
        for _ in range(2):
            await s.write()
            await asyncio.sleep(11)
            await s.verify()
        await s.node.stop()
        await s.start()

    play(script, cache_bytes=0)


@pytest.mark.long
def test_the_memory_is_taken_from_the_cache_and_returned(play: Any) -> None:
    async def script(s: Scenario) -> None:
        async def cache() -> kit.Doc:
            await asyncio.sleep(1)
            return (await s.command({"serverStatus": 1}, "admin"))["storageEngine"]["cache"]

        added = {key: {"_id": key, **kit.random_fields(s.rng)} for key in range(100, 700)}
        await s.command({"insert": "c", "documents": list(added.values())})
        s.documents |= added
        await s.check(s.node)
        sizes = (await s.command({"collStats": "c"}))["searchIndexSizes"]
        await s.command({"fsync": 1}, "admin")
        await s.check(s.node)
        used = await cache()
        assert 0 < used["searchBytes"] <= 50_000 < sum(sizes.values())
        assert used["searchBytes"] + used["recordBytes"] <= used["maxBytes"] == 100_000
        await s.command({"dropSearchIndex": "c", "name": "default"})
        await cache()
        assert len(s.node.machine.disk.list(f"{DERIVED}/search")) == len(kit.SIMILARITIES)
        await s.command({"drop": "c"})
        assert ((await cache())["searchBytes"], s.files()) == (0, {})

    play(script, cache_bytes=100_000)


@pytest.mark.long
def test_the_fsync_lock_keeps_the_files_unchanged(play: Any) -> None:
    async def script(s: Scenario) -> None:
        await s.write()
        await s.command({"fsync": 1, "lock": True}, "admin")
        before = s.files()
        await asyncio.sleep(25)
        await s.verify()
        assert s.files() == before
        await s.command({"fsyncUnlock": 1}, "admin")
        await asyncio.sleep(11)
        assert s.files() != before

    play(script)


def test_an_index_has_failed_while_a_document_is_past_the_limit(
    play: Any, monkeypatch: Any
) -> None:
    monkeypatch.setattr(indexer, "CHARACTERS_PER_DOCUMENT_MAX", 100)

    async def script(s: Scenario) -> None:
        await s.command({"insert": "c", "documents": [{"_id": 99, "t": "word " * 30}]})
        for _ in range(2):
            with pytest.raises(MongoError, match=r"has failed.*_id 99.*exceed 100 characters"):
                await run_on(s.replicas, s.node, matching("ant"))
            (row,) = await run_on(s.replicas, s.node, {"$listSearchIndexes": {"name": "default"}})
            assert (row["status"], row["queryable"]) == ("FAILED", False)
            assert "path 't'" in row["message"]
            await s.write()
            await s.node.stop()
            await s.node.start()
            await s.replicas.settled()
        await s.command({"delete": "c", "deletes": [{"q": {"_id": 99}, "limit": 1}]})
        await s.verify()

    play(script)
