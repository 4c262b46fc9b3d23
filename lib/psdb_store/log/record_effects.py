"""Replay of logged inserts, updates and deletes on in-memory collections and their indexes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents import diff as differences
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode, encode_plain
from psdb_base.encoding.extjson import EXACT, from_json
from psdb_base.scheduling.pausing import pausable
from psdb_store.files.document_json import read_all_plain, read_document
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.kinds import make_index
from psdb_store.indexes.maintenance import keys_during_build, keys_or_none
from psdb_store.records.bulk_writes import delete_batch, insert_batch, supports_batch_insert
from psdb_store.records.catalog import Catalog, attach_index, make_collection
from psdb_store.records.change_set import ChangeSet, NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied
from psdb_store.records.record import NOT_PLAIN, Record, peek_all, pieces_of


def apply_effect(c: Collection, effect: dict[str, Any], at: int) -> Applied:
    """Apply an insert, update or delete with timestamp `at`, keeping the superseded version."""
    return _APPLY[effect["op"]](c, effect, at)


def apply_changes(c: Collection, effects: list[dict[str, Any]], at: int) -> list[Applied]:
    """Apply updates, or deletes, to one collection. Their records are read together."""
    if len(effects) == 1:
        return [apply_effect(c, effects[0], at)]
    records = c.get_all([effect["rid"] for effect in effects])
    c.warm(records)
    if effects[0]["op"] != "d" or c.building or c.is_timeseries or len(records) < len(effects):
        return [apply_effect(c, effect, at) for effect in effects]
    return [one for part in pieces_of(records) for one in delete_batch(c, part, peek_all(part), at)]


def apply_inserts(c: Collection, effects: list[dict[str, Any]], at: int) -> list[Applied]:
    """Apply inserts to one collection, as a batch if none needs individual handling."""
    rids = [effect["rid"] for effect in effects]
    is_batch = len(rids) > 1 and rids == list(range(c.next_rid, c.next_rid + len(rids)))
    found = (
        read_all_plain([effect["o"] for effect in effects])
        if is_batch and supports_batch_insert(c)
        else None
    )
    if found is None:
        return [_insert(c, effect, at) for effect in effects]
    docs, lines = found
    raws = encode_plain(docs)
    return insert_batch(c, raws, docs, lines, at) or [
        _put(c, Record(rid, raw, at), doc) for rid, raw, doc in zip(rids, raws, docs, strict=True)
    ]


@pausable
def plan_effects(
    catalog: Catalog, effects: list[dict[str, Any]], check: Callable[[], None]
) -> ChangeSet:
    """Compute the changes of an entry's effects, with pause points. Raises like `ChangeSet.add`."""
    changes = ChangeSet()
    written: dict[tuple[str, int], Record] = {}
    created: dict[str, Collection] = {}
    for effect in effects:
        check()
        if effect["op"] == "c":
            _create_private(created, effect)
            continue
        c = created.get(effect["ui"]) or catalog.by_uuid[bytes.fromhex(effect["ui"])]
        rid = effect["rid"]
        old = None if effect["op"] == "i" else written.get((effect["ui"], rid)) or c.records[rid]
        before, new = None if old is None else old.peek(), None
        if "diff" in effect:
            assert old is not None
            assert before is not None
            doc = differences.apply(before, from_json(effect["diff"]))
            new = Version(encode(doc), doc, old.is_plain and EXACT not in effect["diff"])
        elif "o" in effect:
            new = Version(*read_document(effect["o"]))
        if new is not None:
            cached = None if new.is_plain else NOT_PLAIN
            written[effect["ui"], rid] = Record(rid, new.raw, 0, doc=cached)
        changes.add(c, rid, before, new)
    changes.finish()
    return changes


def _create_private(created: dict[str, Collection], effect: dict[str, Any]) -> None:
    """Make a stand-in for a collection or index that a transaction creates; see `adopt`."""
    uuid, change = effect["ui"], from_json(effect["o"])
    if "create" in change:
        db, _, name = effect["ns"].partition(".")
        created[uuid] = make_collection(db, name, bytes.fromhex(uuid), change["options"])
    elif "createIndexes" in change and uuid in created:
        attach_index(created[uuid], make_index(created[uuid], change["spec"], 0))
    else:
        raise NotPlannableError


def _insert(c: Collection, effect: dict[str, Any], at: int) -> Applied:
    raw, doc, plain = read_document(effect["o"])
    return _put(c, Record(effect["rid"], raw, at, doc=None if plain else NOT_PLAIN), doc)


def _put(c: Collection, record: Record, doc: Document) -> Applied:
    c.put(record, c.key_of(doc, record.rid), record)
    for index in c.secondary:
        keys, paths = _new_keys(index, doc, record.rid)
        index.note_paths(paths)
        index.add(keys, record.rid)
    return c, record, None


def _update(c: Collection, effect: dict[str, Any], at: int) -> Applied:
    old = c.records[effect["rid"]]
    if "diff" in effect:
        plain = old.is_plain and EXACT not in effect["diff"]
        raw = encode(differences.apply(old.document(), from_json(effect["diff"])))
    else:
        raw, _, plain = read_document(effect["o"])
    new = Record(old.rid, raw, at, old, doc=None if plain else NOT_PLAIN)
    if c.secondary:
        _update_indexes(c, old.rid, old.document(), new.document())
    c.replace(new, old)
    return c, new, old


def _update_indexes(c: Collection, rid: int, old: Document, new: Document) -> None:
    for index in c.secondary:
        if index.ready and index.has_same_keys(old, new):
            continue
        keys, paths = _new_keys(index, new, rid)
        index.discard(keys_or_none(index, old), rid)
        index.note_paths(paths)
        index.add(keys, rid)


def _delete(c: Collection, effect: dict[str, Any], at: int) -> Applied:
    old = c.records[effect["rid"]]
    doc = old.peek()
    for index in c.secondary:
        index.discard(keys_or_none(index, doc), old.rid)
    c.mark_deleted(old, c.key_of(doc, old.rid), at)
    return c, None, old


def _new_keys(index: Index, doc: Document, rid: int) -> tuple[list[bytes], MultikeyPaths | None]:
    return index.keys_and_paths(doc) if index.ready else keys_during_build(index, doc, rid)


_APPLY: Final = {"d": _delete, "i": _insert, "u": _update}
