"""Codecs that apply an update without decoding or encoding what it leaves alone.

Of a large plain document they decode only the fields that the update, the indexes and the validator
read, and copy the others as bytes.
"""

from __future__ import annotations

from itertools import compress
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.patches import PATCHED_BYTES_MIN, decode_excerpt, patched
from psdb_base.encoding.raw_fields import FieldSelector, excerpt
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.context import Env
from psdb_query.updates import Update
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.update_evaluator import UpdateEvaluator
from psdb_store.indexes.index import indexed_fields
from psdb_store.records.record import NOT_PLAIN, Record, peek_all


@pausable
def updated(
    target: WriteTarget, record: Record, update: Update, position: str | None = None
) -> Batch:
    """Return the batch that updates one document."""
    if record.doc is None and len(record.raw) >= PATCHED_BYTES_MIN:
        if (batch := _try_excerpt(target, record, update, position)) is not None:
            return batch
    old = record.peek() if len(record.raw) < LARGE_BYTES else record.document()
    new = update.apply(old, target.update_env, position=position)
    return Batch(update.kind, along=update.along, names=update.used_fields).add(record, old, new)


@pausable
def _try_excerpt(
    target: WriteTarget, record: Record, update: Update, position: str | None
) -> Batch | None:
    """Apply an update to the values on its paths, or return None if the whole is needed."""
    names, along, validated = update.used_fields, update.along, target.validated_fields
    if names is None or "" in validated or target.collection.keeps_pre_images:
        return None
    affected = [index for index in target.collection.secondary if index.depends_on(names)]
    if (keys := indexed_fields(affected)) is None:
        return None
    whole = frozenset((*target.key_fields, *keys, *validated))
    if along is None or update.needs_position:
        whole |= names
        old: Document | None = record.excerpt(whole)
    else:
        old = decode_excerpt(record.raw, {**along(), **dict.fromkeys(sorted(whole))})
    if old is None or record.is_decoded:
        return None
    batch = Batch(update.kind, along=along, names=names, fields=whole)
    try:
        batch.add(record, old, update.apply(old, target.update_env, position=position))
    except MongoError as error:  # the message may quote the document
        if is_interruption(error):
            raise
        return None
    if not batch.raws[0]:
        return batch
    # The log needs the whole result of a pipeline if that is not longer than the diff.
    return batch if batch.is_patched and None not in batch.deltas else None


@pausable
def try_update_batch(target: WriteTarget, records: list[Record], update: Update) -> Batch | None:
    """Return the updated documents, or None if they must be computed one at a time."""
    names, env = update.names, target.update_env
    if names is None or update.needs_position or any(r.doc is NOT_PLAIN for r in records):
        return None
    affected = [index for index in target.collection.secondary if index.depends_on(names)]
    keys = [name for index in affected for name in index.key_fields or ()]
    fields = [*target.key_fields, *keys, *sorted(names)]
    is_large = min([len(record.raw) for record in records]) >= PATCHED_BYTES_MIN
    selector = FieldSelector(fields) if is_large else None
    try:
        (sample,), _, _ = _apply(update, records[:1], selector, env)
        if (
            sample is None
            or len(sample) >= LARGE_BYTES
            or len(sample) * len(records) > units.BYTES_MAX
        ):
            return None
        raws, documents, olds = _apply(update, records, selector, env)
    except MongoError as error:
        if is_interruption(error):
            raise
        return None
    if None in raws:
        return None
    raws = [b"" if new is old else raw for raw, new, old in zip(raws, documents, olds, strict=True)]
    decoded = None if selector is None else frozenset(fields)
    return Batch("operators", raws, documents, None, records, olds, update.along, names, decoded)


@pausable
def try_pipeline_batch(
    target: WriteTarget, records: list[Record], update: Update, evaluator: UpdateEvaluator | None
) -> Batch | None:
    """Like `try_update_batch`, for small documents whose results are all logged in one way."""
    if max([len(record.raw) for record in records]) >= PATCHED_BYTES_MIN:
        return None
    batch, env, size = Batch("pipeline", names=update.used_fields), target.update_env, 0
    take = evaluator.take if evaluator is not None and evaluator.is_scripted else None
    try:
        for record, old in zip(records, peek_all(records), strict=True):
            versions = (old, update.apply(old, env)) if take is None else take(record)
            raw = batch.add(record, *versions).raws[-1]
            if len(raw) >= LARGE_BYTES or (size := size + len(raw)) > units.BYTES_MAX:
                return None
    except MongoError as error:
        if is_interruption(error):
            raise
        return None
    is_whole = {delta is None for delta in compress(batch.deltas, batch.raws)}
    return batch if len(is_whole) <= 1 else None


@pausable
def _apply(
    update: Update, records: list[Record], selector: FieldSelector | None, env: Env
) -> tuple[list[Any], list[Document], list[Document]]:
    """Return the new BSON (None unless `patched`), the new and the old document of each record."""
    if selector is None:
        old_docs = peek_all(records)
        docs = [update.apply(doc, env) for doc in old_docs]
        return bson_codec.encode_plain(docs), docs, old_docs
    old_raws = [record.raw for record in records]
    spans = list(map(selector.spans, old_raws))
    old_docs = bson_codec.decode_all_plain(map(excerpt, old_raws, spans))
    docs = [update.apply(doc, env) for doc in old_docs]
    return list(map(patched, old_raws, old_docs, docs, spans)), docs, old_docs
