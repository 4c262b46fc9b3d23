"""Application of one operator-style update to a batch of documents.

Only the common case is handled here. If any document fails, or needs a check that depends on the
others, nothing is changed and the caller updates the batch one document at a time.
"""

from __future__ import annotations

from itertools import compress
from operator import is_not

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec, raw_fields
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.errors import MongoError
from psdb_query.context import Env
from psdb_query.updates import Update
from psdb_shardsvr.writes import documents, units
from psdb_shardsvr.writes.selections import Selection
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record, peek_all
from psdb_store.write_unit import WriteUnit


def update_batch(
    unit: WriteUnit,
    collection: Collection,
    records: list[Record],
    update: Update,
    selection: Selection,
) -> int | None:
    """Update distinct records and return how many were modified, or None if nothing was done."""
    names, owned = update.names, selection.scope.ownership
    if names is None or update.needs_position:
        return None
    if owned is not None and any(path.partition(".")[0] in names for path in owned.pattern.names):
        return None
    fields = unit.fields_for_update(collection, names)
    if fields is None or any(record.doc is NOT_PLAIN for record in records):
        return None
    selector = FieldSelector(fields)
    try:
        (sample,), _, _ = _apply(update, records[:1], selector, selection.env)
        if len(sample) * len(records) > units.BYTES_MAX:
            return None
        raws, docs, old_docs = _apply(update, records, selector, selection.env)
        for raw in raws:
            documents.check_updated(raw)
    except MongoError:
        return None
    modified = list(map(is_not, docs, old_docs))
    if not all(modified):
        records, raws = list(compress(records, modified)), list(compress(raws, modified))
        docs, old_docs = list(compress(docs, modified)), list(compress(old_docs, modified))
    if not unit.update_all(collection, records, raws, docs, old_docs, names, update.along):
        return None
    return len(records)


def _apply(
    update: Update, records: list[Record], selector: FieldSelector, env: Env
) -> tuple[list[bytes], list[Document], list[Document]]:
    """Return the new BSON, the new and the old document of each record.

    Of large documents only the selected fields are decoded, and the others are copied as bytes.
    """
    old_raws = [record.raw for record in records]
    if not selector.beats_decoding(old_raws):
        old_docs = peek_all(records)
        docs = [update.apply(doc, env) for doc in old_docs]
        return bson_codec.encode_plain(docs), docs, old_docs
    spans = list(map(selector.spans, old_raws))
    old_docs = bson_codec.decode_all_plain(map(raw_fields.excerpt, old_raws, spans))
    docs = [update.apply(doc, env) for doc in old_docs]
    return list(map(raw_fields.splice, old_raws, spans, old_docs, docs)), docs, old_docs
