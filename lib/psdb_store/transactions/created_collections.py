"""Collections that a transaction makes: its own until the commit, real ones from then on.

The commit's entry makes them for real, with all else that the transaction has done. Who has made a
collection of the same name meanwhile has won: the commit is a write conflict then. While a member
of the set reads no such entries, the collections are made just before, by the catalog's own ones
(`make_real`), and a crash in between leaves them empty.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_store.indexes.kinds import make_index
from psdb_store.records.catalog import ID_INDEX_SPEC, attach_index, make_collection
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_store.engine import Engine


def make(engine: Engine, db: str, name: str, options: Document) -> Collection:
    """Make a collection that is in no catalog."""
    c = make_collection(db, name, engine.world.random.uuid(), options)
    collation = {"collation": options["collation"]} if "collation" in options else {}
    add_index(engine, c, {**ID_INDEX_SPEC, **collation})
    return c


def add_index(engine: Engine, c: Collection, spec: Document) -> None:
    """Give it an index while it is empty."""
    attach_index(c, make_index(c, spec, engine.world.clock.now_ms()))


async def make_real(engine: Engine, own: list[Collection]) -> dict[Collection, Collection]:
    """Enter collections into the catalog, all or none; return for each the one that is there."""
    real: dict[Collection, Collection] = {}
    try:
        for c in own:
            try:
                real[c] = await engine.create_collection(c.db, c.name, c.options, bytes(c.uuid))
            except MongoError as error:
                raise taken(c) if error.code == Code.NAMESPACE_EXISTS else error from error
            for index in c.secondary:
                await engine.create_index(real[c], index.spec)
    except BaseException:
        await rollback(engine, list(real.values()))
        raise
    return real


async def rollback(engine: Engine, made: list[Collection]) -> None:
    """Drop collections that were made for a commit that did not come, unless others use them."""
    for c in made:
        if not c.count and not c.dropped:
            with suppress(MongoError):
                await engine.drop_collection(c)


def taken(c: Collection) -> MongoError:
    """Return the error for a collection whose name another one has got first."""
    return MongoError(
        Code.WRITE_CONFLICT,
        f"Caused by :: Collection namespace '{c.ns}' is already in use. :: Please retry your "
        "operation or multi-document transaction.",
    )
