"""A long read of a large collection caches few documents, and decodes only its fields."""

from types import SimpleNamespace

import pytest

from psdb_base.documents.values import UNDEFINED
from psdb_base.encoding.bson_codec import encode
from psdb_store.records import field_reader, record
from psdb_store.records.field_reader import FieldReader
from psdb_store.records.record import NOT_PLAIN, Record

CACHED, BATCH = field_reader._CACHED_READS, 128
DOCUMENTS = [{"_id": n, "text": "x" * 500, "a": [n, {"b": 1}]} for n in range(3 * CACHED)]


@pytest.fixture
def records(monkeypatch):
    cache = record.DocumentCache()
    for module in (record, field_reader):
        monkeypatch.setattr(module, "DOCUMENT_CACHE", cache)
    return [Record(n, encode(document), 0) for n, document in enumerate(DOCUMENTS)]


def read(records, fields, *, cache_sizes=2.0, is_enabled=True):
    size = int(cache_sizes * record.DOCUMENT_CACHE.bytes_max)
    state = SimpleNamespace(collection=SimpleNamespace(data_size_bytes=size))
    reader = FieldReader(state, fields, lambda _name: is_enabled)
    batches = (records[start : start + BATCH] for start in range(0, len(records), BATCH))
    return [document for batch in batches for document in reader.documents(batch)]


def cached(records):
    return sum(each.is_decoded for each in records)


@pytest.mark.parametrize("fields", [["a"], None, ["", "a"]])
def test_each_repetition_caches_a_further_part(records, fields):
    for number in (1, 2, 3):
        found = read(records, fields)
        assert [document["a"] for document in found] == [each["a"] for each in DOCUMENTS]
        assert cached(records) == number * CACHED
        whole = number * CACHED if fields == ["a"] else len(records)
        assert sum("text" in document for document in found) == whole


def test_unusual_documents_keep_their_values(records):
    records[-3] = Record(0, encode({"text": "x" * 500, "a": UNDEFINED}), 0, doc=NOT_PLAIN)
    records[-2].document()
    assert read(records, ["a"])[-3:] == [{"a": UNDEFINED}, DOCUMENTS[-2], {"a": DOCUMENTS[-1]["a"]}]


@pytest.mark.parametrize(
    ("fields", "options"),
    [(["a"], {"cache_sizes": 0.2}), (None, {"cache_sizes": 0.9}), (["a"], {"is_enabled": False})],
)
def test_reads_that_cache_everything(records, fields, options):
    assert read(records, fields, **options) == DOCUMENTS
    assert cached(records) == len(records)
