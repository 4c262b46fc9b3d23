"""Decoding of logged inserts, updates and deletes into the `Rows` that replay them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from psdb_base.documents import diff as differences
from psdb_base.documents.repeated_names import collapsed
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode, encode_plain
from psdb_base.encoding.extjson import EXACT, from_json
from psdb_base.scheduling.pausing import pausable
from psdb_store.files.document_json import read_all_plain, read_document
from psdb_store.indexes.kinds import make_index
from psdb_store.records.catalog import Catalog, attach_index, make_collection
from psdb_store.records.change_set import ChangeSet
from psdb_store.records.changes import UnfitIndexError
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, pieces_of
from psdb_store.records.rows import Rows, deletes, inserts
from psdb_store.records.stubs import IntermediateVersions

type Effects = list[dict[str, Any]]
"""Log effects as parsed JSON."""
_OP_AND_UUID: Final = itemgetter("op", "ui")


@pausable
def changes_of(
    catalog: Catalog, effects: Effects, check: Callable[[], None] | None = None
) -> ChangeSet:
    """Compute the changes that an entry's effects make to records.

    With `check`, the set is large. The function is called after each pause, and may raise. An
    index that cannot hold one of the documents is discarded, because the entry must take effect.
    """
    while True:
        try:
            return ChangeSet(is_large=check is not None).compute(_rows(catalog, effects, check))
        except UnfitIndexError as error:
            c, index = error.collection, error.index
            if catalog.by_uuid.get(bytes(c.uuid)) is not c or index not in c.indexes.values():
                raise
            catalog.discard_index(c, index, error)


@pausable
def _rows(catalog: Catalog, effects: Effects, check: Callable[[], None] | None) -> Iterator[Rows]:
    created: dict[str, Collection] = {}
    # The changes are not published yet, so an effect may need the result of an earlier one.
    written: dict[tuple[Collection, int], Record] = {}
    intermediate = IntermediateVersions()
    are_batched = check is None and len({each.get("rid") for each in effects}) == len(effects)
    for (op, uuid), group in groupby(effects, _OP_AND_UUID):
        for some in [list(group)] if are_batched else ([effect] for effect in group):
            if check is not None:
                check()
            if op == "c":
                for effect in some:
                    _create_private(created, effect)
                continue
            c = created.get(uuid) or catalog.by_uuid[bytes.fromhex(uuid)]
            rids = [effect["rid"] for effect in some]
            if op == "i":
                parts: Iterable[Rows] = [_inserts(c, some, rids)]
            else:
                known = written.get((c, rids[0]))
                parts = _changed(c, some, _stored(c, rids) if known is None else [known])
            for rows in parts:
                if rows.raws and not are_batched:
                    (written[c, rids[0]],) = rows.records(0)
                yield rows
                if not are_batched:
                    intermediate.add(rows)


def _create_private(created: dict[str, Collection], effect: dict[str, Any]) -> None:
    """Make a stand-in for a collection or index that a transaction creates; see `adopt`."""
    uuid, change = effect["ui"], from_json(effect["o"])
    if "create" in change:
        db, _, name = effect["ns"].partition(".")
        created[uuid] = make_collection(db, name, bytes.fromhex(uuid), change["options"])
    else:
        attach_index(created[uuid], make_index(created[uuid], change["spec"], 0))


def _stored(c: Collection, rids: list[int]) -> list[Record]:
    """Return the latest versions of some records, which are read together. Raises KeyError."""
    if len(rids) == 1 or len(records := c.get_all(rids)) < len(rids):
        return [c.records[rid] for rid in rids]
    c.warm(records)
    return records


@pausable
def _inserts(c: Collection, effects: Effects, rids: list[int]) -> Rows:
    values = [effect["o"] for effect in effects]
    if len(values) > 1 and (found := read_all_plain(values)) is not None:
        rows = inserts(c, encode_plain(found[0]), *found)
        rows.rids = rids
        return rows
    raws, docs, plain = map(list, zip(*map(read_document, values), strict=True))
    return Rows(c, "insert", rids, [], raws, plain, [b""] * len(rids), docs, [])


@pausable
def _changed(c: Collection, effects: Effects, records: list[Record]) -> Iterator[Rows]:
    """Yield the rows of updates or of deletes, in pieces whose decoded documents are small."""
    rest = iter(effects)
    for olds in pieces_of(records) if len(records) > 1 else (records,):
        if effects[0]["op"] == "d":
            yield deletes(c, olds)
            continue
        old_docs = [old.peek() for old in olds]
        raws, docs, plain = map(list, zip(*map(_updated, olds, old_docs, rest), strict=True))
        rids = [old.rid for old in olds]
        yield Rows(c, "diff", rids, olds, raws, plain, [b""] * len(olds), docs, old_docs)


@pausable
def _updated(
    old: Record, old_doc: Document, effect: dict[str, Any]
) -> tuple[bytes, Document, bool]:
    """Return what `read_document` does for the result of an update."""
    if "diff" not in effect:
        return read_document(effect["o"])
    doc = with_diff(old_doc, effect["diff"], is_plain=old.is_plain)
    return encode(doc), doc, old.is_plain and EXACT not in effect["diff"]


@pausable
def with_diff(old: Document, logged: dict[str, Any], *, is_plain: bool = False) -> Document:
    """Return the version that follows `old`, given the `diff` of an effect as parsed JSON."""
    return differences.apply(old if is_plain else collapsed(old), from_json(logged))
