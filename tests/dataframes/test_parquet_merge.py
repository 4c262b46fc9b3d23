"""A merge of Parquet writes only what was edited, in the stored types."""

from __future__ import annotations

import random
from datetime import datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pandas
import pyarrow as pa
import pytest
from bson import Binary, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS
from pymongo import MongoClient

from dataframes.libraries import REWRITERS, rewritten, written
from e2e.cluster.up import Cluster
from psdb.transfer.errors import TransferError
from support.export_kit import psdb
from support.merge_kit import merge, store, stored
from support.slices import size
from support.transfer_kit import export, same_bson

ID = ObjectId("65a000000000000000000001")
KEY = Binary(UUID(int=7).bytes, 4)


def merge_rows(things: Any, rows: list[dict[str, Any]], read: Any = (), **write: Any) -> Any:
    return merge(things, written(pa.Table.from_pylist(rows)), "parquet", read, **write)


@pytest.mark.parametrize(("old", "value", "new"), [
    (1, 2.0, 2),
    (1, 2.5, 2.5),
    (1, 2**40, Int64(2**40)),
    (Int64(1), 2.0, Int64(2)),
    (1.5, 2, 2.0),
    (1.5, Decimal("19.90"), 19.9),
    (Decimal128("19.90"), 19.9, Decimal128("19.90")),
    (Decimal128("19.90"), 20.1, Decimal128("20.1")),
    ("10115", 80202.0, "80202"),
    (1, None, None),
    (ObjectId(), str(ID), ID),
    (Binary(bytes(16), 4), bytes(KEY), KEY),
    (DatetimeMS(0), "2026-01-31", DatetimeMS(datetime(2026, 1, 31))),
    ({}, '{"a": 1}', {"a": 1}),
    ({"a": 1, "b": 2}, {"c": None, "a": 3.0}, {"a": 3, "b": 2}),
    ({"a": 1}, None, None),
    ([1, 2.5], [2.5, 1.0, 4.0], [2.5, 1, 4.0]),
    ([{"n": 1, "k": "a"}, {"n": 2, "k": "b"}], [{"n": 2}, {"n": 2}],
     [{"n": 2, "k": "a"}, {"n": 2, "k": "b"}]),
    ([{"n": 1, "k": "a"}, {"n": 2, "k": "b"}], [{"n": 2}], [{"n": 2, "k": "b"}]),
])  # fmt: skip
def test_an_edit_gets_the_stored_type(things, old, value, new) -> None:
    store(things, [{"_id": 1, "x": old, "other": 1}])
    assert not merge_rows(things, [{"_id": 1, "x": value}]).warnings
    assert same_bson(stored(things), [{"_id": 1, "x": new, "other": 1}])


def test_a_map_is_replaced_and_an_upsert_removes_fields(things) -> None:
    store(things, [{"_id": 1, "m": {"a": 1, "b": 2}, "s": {"a": 1, "b": 2}, "other": 1}])
    labels = pa.array([[("a", 1)]], pa.map_(pa.string(), pa.int64()))
    data = written(pa.table({"_id": [1], "m": labels, "s": [{"a": 1}]}))
    merge(things, data, "parquet")
    assert stored(things) == [{"_id": 1, "m": {"a": 1}, "s": {"a": 1, "b": 2}, "other": 1}]
    merge(things, data, "parquet", mode="upsert")
    assert same_bson(stored(things), [{"_id": 1, "m": {"a": 1}, "s": {"a": 1}}])


def test_a_flattened_frame_updates_embedded_fields(things) -> None:
    store(things, [{"_id": 1, "a": {"b": 1}}])
    merge_rows(things, [{"_id": 1, "a.b": 2}, {"_id": 2, "a.b": 3}])
    assert same_bson(stored(things), [{"_id": 1, "a": {"b": 2}}, {"_id": 2, "a": {"b": 3}}])


@pytest.mark.parametrize(("old", "key", "new_key", "new"), [
    (KEY, bytes(KEY), bytes(16), Binary(bytes(16), 4)),
    (KEY, str(KEY.as_uuid()), str(UUID(int=0)), Binary(bytes(16), 4)),
    (ID, str(ID), "0" * 24, ObjectId(bytes(12))),
    ("1", 1, 2, "2"),
    (1, "1", "2", 2),
    (1, 1.0, 2.0, 2),
])  # fmt: skip
@pytest.mark.parametrize("name", ["_id", "sku"])
def test_keys_get_the_stored_type(things, name, old, key, new_key, new) -> None:
    store(things, [{name: old, "n": 0}])
    rows = [{name: one, "n": n} for n, one in enumerate([key, new_key, None, None], 1)]
    merge_rows(things, rows, upsert_fields=[name])
    found = [{name: one[name], "n": one["n"]} for one in stored(things)]
    found.sort(key=lambda one: one["n"])
    assert same_bson(found[:2], [{name: old, "n": 1}, {name: new, "n": 2}])
    assert [one["n"] for one in found[2:]] == [3, 4]
    merge_rows(things, rows, upsert_fields=[name], mode="delete")
    assert [one["n"] for one in stored(things)] == [3, 4]


@pytest.mark.parametrize(("old", "row", "cause"), [
    ({"_id": ID}, {"_id": "abc"}, "not of the stored type, objectId, so it matches no key"),
    ({"_id": KEY}, {"_id": b"abc"}, "matches no key"),
    ({"_id": 1}, {"_id": True}, "matches no key"),
    ({"_id": "02134"}, {"_id": 2134}, "may have lost digits"),
    ({"_id": Int64(2**60 + 1)}, {"_id": float(2**60)}, "may have lost digits"),
    ({"_id": 1, "n": Int64(1)}, {"_id": 1, "n": float(2**60)}, "may have lost digits"),
    ({"_id": 1, "n": [1]}, {"_id": 1, "n": ["x"]}, r"'n\[\]' is not of the stored type, int"),
    ({"_id": 1}, {"n": 1}, "no column for the key '_id'"),
])  # fmt: skip
def test_a_merge_stops_before_its_first_write(things, old, row, cause) -> None:
    store(things, [old])
    with pytest.raises(TransferError, match=cause):
        merge_rows(things, [dict.fromkeys(row), row])
    assert same_bson(stored(things), [old])


@pytest.mark.parametrize(("old", "keys", "cause"), [
    (ID, [str(ID), "abc"], "line 2: 'abc' .* so it matches no key"),
    (1, ["1", "abc"], "line 2: 'abc' .* so it matches no key"),
    (Int64(2**60 + 1), [float(2**60)], "may have lost digits"),
])  # fmt: skip
def test_a_deletion_stops_before_its_first_write(things, old, keys, cause) -> None:
    store(things, [{"_id": old}])
    with pytest.raises(TransferError, match=cause):
        merge_rows(things, [{"_id": key} for key in keys], mode="delete")
    assert same_bson(stored(things), [{"_id": old}])


@pytest.mark.parametrize("blank", [None, "", float("nan")])
@pytest.mark.parametrize("name", ["_id", "sku"])
@pytest.mark.parametrize("mode", ["merge", "upsert"])
def test_new_and_blank_keys_insert(things, mode, name, blank) -> None:
    old, new = ("a", "b") if blank == "" else (1.0, 2.0)
    store(things, [{name: old, "n": 0}])
    rows = [{name: key, "n": n} for n, key in enumerate([new, blank, blank], 1)]
    merge_rows(things, rows, upsert_fields=[name], mode=mode)
    assert sorted(one["n"] for one in stored(things)) == [0, 1, 2, 3]


@pytest.mark.parametrize(("grace", "fields"), [
    ("autoCast", {"a": 2, "b": "x"}), ("skipField", {"a": 2, "b": 1}), ("skipRow", {"a": 1, "b": 1})
])  # fmt: skip
def test_parse_grace(things, grace, fields) -> None:
    store(things, [{"_id": 1, "a": 1, "b": 1}])
    result = merge_rows(things, [{"_id": 1, "a": 2, "b": "x"}], {"parse_grace": grace})
    assert (stored(things), len(result.warnings)) == ([{"_id": 1, **fields}], 1)


@pytest.mark.parametrize("seed", range(size(2, 10)))
def test_the_last_row_with_a_key_wins(things, seed) -> None:
    """A row that equals the stored document must still undo the edit of an earlier batch."""
    r = random.Random(seed)
    store(things, [{"_id": n, "x": 0} for n in range(1200)])
    rows = [{"_id": r.randrange(1300), "x": r.choice([0, 0, 1])} for _ in range(3000)]
    merge_rows(things, rows)
    wanted = dict.fromkeys(range(1200), 0) | {row["_id"]: row["x"] for row in rows}
    assert {one["_id"]: one["x"] for one in stored(things)} == wanted


def test_a_frame_with_its_keys_as_the_index(server, things, tmp_path) -> None:
    store(things, [{"_id": n, "x": n} for n in (1, 2, 3)])
    path = str(tmp_path / "things.parquet")
    psdb(server, "export", "-c", "things", "-o", path)
    frame = pandas.read_parquet(path).astype("int64").set_index("_id")
    frame.loc[2, "x"] = 5
    frame.to_parquet(path)
    assert "2 document(s) were already" in psdb(server, "import", path, "--mode=merge").stderr
    assert same_bson(stored(things), [{"_id": 1, "x": 1}, {"_id": 2, "x": 5}, {"_id": 3, "x": 3}])


@pytest.mark.parametrize("library", sorted(REWRITERS))
@pytest.mark.parametrize("wrap", [lambda value: [value], lambda value: {"a": value}])
def test_the_deepest_export_opens(things, tmp_path, library, wrap) -> None:
    documents = [{"_id": 1, "a": 1}]
    with pytest.raises(TransferError, match="nested too deeply"):  # noqa: PT012
        while True:
            data, deepest = export(documents, format="parquet"), documents
            documents = [{"_id": 1, "a": wrap(documents[0]["a"])}]
    store(things, deepest)
    assert merge(things, rewritten(data, library, tmp_path), "parquet").unchanged == 1


@pytest.mark.long
def test_several_batches_on_two_shards(tmp_path) -> None:
    documents = [{"_id": str(n), "k": DatetimeMS(n), "n": n or None} for n in range(2100)]
    with Cluster(tmp_path / "data", "--shards", "2") as cluster, MongoClient(cluster.uri) as client:
        client.admin.command("shardCollection", "merged.c", key={"k": "hashed"})
        store(client.merged.c, documents)
        documents[2050]["n"] = 7
        data = rewritten(export(documents, format="parquet"), "pandas", tmp_path)
        assert merge(client.merged.c, data, "parquet").unchanged == 2099
        assert same_bson(
            sorted(stored(client.merged.c), key=lambda one: int(one["_id"])), documents
        )
