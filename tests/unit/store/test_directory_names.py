"""Directory names for databases and collections are portable and never collide."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from psdb_base.errors import MongoError
from psdb_store import catalog_changes
from psdb_store.engine import Engine, StoreOptions
from psdb_store.files import checkpoint
from psdb_store.files.directory_names import directory_name
from psdb_world.ports import World
from psdb_world.real import real_world
from support.simdisk import SimDisk
from support.store_kit import by_id, check_consistent, open_engine, put, run

NAMES = [
    ("users", "users"),
    ("Users", "%55sers"),
    ("a.b-c_1", "a.b-c_1"),
    (".hidden", "%2ehidden"),
    ("ends.", "ends%2e"),
    ("..", "%2e%2e"),
    ("a/b", "a%2fb"),
    ("con", "%63on"),
    ("con.x", "%63on.x"),
    ("console", "console"),
    ("lpt9", "%6cpt9"),
    ("a b", "a%20b"),
    ("é", "%c3%a9"),
    ("100%", "100%25"),
    ("a" * 120, "a" * 120),
    ("", "%~"),
]


@pytest.mark.parametrize(("name", "directory"), NAMES)
def test_directory_names(name: str, directory: str) -> None:
    assert directory_name(name) == directory


def test_long_names_end_in_a_hash() -> None:
    one, two = directory_name("é" * 100 + "1"), directory_name("é" * 100 + "2")
    assert one != two
    assert re.fullmatch(r"(%[0-9a-f]{2}){26}%~[0-9a-f]{32}", one)


@given(st.text(max_size=200), st.text(max_size=200))
def test_names_stay_apart_where_case_is_ignored(one: str, two: str) -> None:
    directories = directory_name(one), directory_name(two)
    assert (directories[0].lower() == directories[1].lower()) == (one == two)
    for directory in directories:
        assert re.fullmatch(r"[a-z0-9_\-.%~]+", directory)
        assert len(directory) <= 120
        assert not directory.startswith(".")
        assert not directory.endswith(".")


def test_collections_with_strange_names_survive() -> None:
    names = [name for name, _ in NAMES if name.strip(".") == name != ""] + ["é" * 100]

    async def main(world: World) -> None:
        engine = await open_engine(world)
        for number, name in enumerate(names):
            c = await engine.create_collection("d", name, {})
            await put(engine, c, {"_id": number})
        await engine.close()
        engine = await open_engine(world)
        assert [c.name for c in engine.collections("d")] == sorted(names)
        for number, name in enumerate(names):
            c_again = engine.collection("d", name)
            assert c_again is not None
            assert by_id(c_again, number) == {"_id": number}

    run(main, SimDisk())


@pytest.mark.parametrize(
    ("db", "name"), [("", "c"), ("a b", "c"), ("a.b", "c"), ("a" * 64, "c"), ("d", ""), ("d", ".c")]
)
def test_the_catalog_takes_no_illegal_names(db: str, name: str) -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("d", "there", {})
        for change in (
            engine.create_collection(db, name, {}),
            engine.rename_collection(c, db, name, drop_target=False),
        ):
            with pytest.raises(MongoError) as refused:
                await change
            assert refused.value.code == 73
        assert [one.ns for one in engine.catalog.all()] == ["d.there"]

    run(main, SimDisk())


def test_a_database_without_a_name_opens(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier versions created such databases, with their files in `data//collection`."""

    def real(body: Callable[[Engine], Coroutine[Any, Any, None]], *, sound: bool = True) -> None:
        async def main() -> None:
            engine = await Engine.open(world, str(tmp_path), options=StoreOptions(background=False))
            await body(engine)
            check_consistent(engine)
            await engine.close()

        world = real_world()
        with monkeypatch.context() as earlier:
            if not sound:
                earlier.setattr(catalog_changes, "check_new_namespace", lambda *_names: None)
                earlier.setattr(checkpoint, "directory_name", lambda name: name)
            asyncio.run(main())
        world.disk.close()  # type: ignore[attr-defined]

    async def make(engine: Engine) -> None:
        await put(engine, await engine.create_collection("", "c", {}), {"_id": 1})

    async def use(engine: Engine) -> None:
        assert engine.databases() == [""]
        c = engine.collection("", "c")
        assert c is not None
        assert by_id(c, 1) == {"_id": 1}
        await put(engine, c, {"_id": 2})

    async def drop(engine: Engine) -> None:
        c = engine.collection("", "c")
        assert c is not None
        assert by_id(c, 2) == {"_id": 2}
        await engine.drop_database("")

    def files() -> list[str]:
        found = (tmp_path / "data").rglob("*.jsonl")
        return sorted(str(path.parent.relative_to(tmp_path)) for path in found)

    real(make, sound=False)
    assert files() == ["data/c"]
    real(use)
    assert files() == ["data/%~/c"]
    real(drop)
    assert files() == []
