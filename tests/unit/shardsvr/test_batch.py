"""A batch whose documents are decoded only in part."""

from __future__ import annotations

from psdb_base.documents import diff
from psdb_base.encoding import bson_codec
from psdb_shardsvr.writes.batch import Batch
from psdb_store.records.record import Record


def test_decoding_more_fields_leaves_the_diff_of_an_appended_field_unchanged() -> None:
    old = {"_id": 1, "key": 2, "other": 3}
    record = Record(1, bson_codec.encode(old), 1)
    raw = bson_codec.encode(old | {"added": 4})
    batch = Batch("operators", [raw], [{"_id": 1, "added": 4}], None, [record], [{"_id": 1}])
    batch.fields = frozenset(("_id", "added"))
    batch.decode(["key"])
    assert batch.documents[0]["key"] == batch.olds[0]["key"] == 2
    assert diff.diff(batch.olds[0], batch.documents[0]) == {"i": {"added": 4}}
