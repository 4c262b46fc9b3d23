"""What a transaction has staged, carried out on the state, or told as the log will say it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from psdb_base.bson_codec import encode
from psdb_base.diff import Along
from psdb_base.extjson import document_line
from psdb_base.values import Document
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.engine import Engine
    from psdb_store.write_unit import WriteUnit


class Step(NamedTuple):
    """One staged effect.

    Attributes:
        collection: Where.
        new, old: The versions after and before it; None where there is none.
        kind: By what a document was changed, for the log; `upsert` for one that an update made.
        along: Tells where operators have written.
        at: Cluster time at which it was staged, as a number.

    """

    collection: Collection
    new: Record | None
    old: Record | None
    kind: str = ""
    along: Along | None = None
    at: int = 0


def carry_out(
    unit: WriteUnit, steps: Iterable[Step], real: Mapping[Collection, Collection]
) -> None:
    """Repeat staged effects in their order; `real` has collections that stand for others."""
    numbers: dict[int, int] = {}  # that new records got
    for place, new, old, kind, along, _at in steps:
        c = real.get(place, place)
        if old is None:
            assert new is not None
            record = unit.insert(c, new.raw, new.document(), upsert=kind == "upsert")
            numbers[new.rid] = record.rid
            continue
        latest = c.records[numbers.get(old.rid, old.rid)]
        if new is None:
            unit.delete(c, latest)
        else:
            unit.update(c, latest, new.raw, new.document(), kind=kind, along=along)


def effects_of(
    engine: Engine, by: str, made: Iterable[Collection], steps: Iterable[Step]
) -> list[bytes]:
    """Return effects as the log will say them; the state stays as it is.

    They are carried out and undone in one turn, so each is what a plain write would have logged.
    """
    effects = [
        b"%b%b}" % (c.log_catalog, document_line(encode(change), change))
        for c in made
        for change in _creation(c)
    ]
    with engine.unit(by) as unit:
        carry_out(unit, steps, {})
        effects += unit.effects
    return effects


def _creation(c: Collection) -> list[Document]:
    """Return the changes of the catalog that make a collection with its indexes."""
    create: Document = {"create": c.name, "options": c.options, "idIndex": c.indexes["_id_"].spec}
    return [create, *({"createIndexes": c.name, "spec": index.spec} for index in c.secondary)]
