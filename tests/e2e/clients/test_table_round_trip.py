"""Exporting a table, editing it and merging it back, against a real server."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import pytest
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from pymongo import MongoClient
from python_calamine import CalamineWorkbook
from xlsxwriter import Workbook

from e2e.cluster.up import Cluster
from psdb.transfer import spool
from psdb.transfer.cells.forms import format_cell, is_cell_of, worksheet_cell
from psdb.transfer.errors import TransferError
from psdb.transfer.raw_documents import collection_uuid
from psdb_base.documents import order
from psdb_base.documents.values import UNDEFINED, DBPointer, RawRegex, Symbol
from support.blank_keys import check_blank_keys
from support.export_kit import psdb
from support.merge_kit import merge, store, stored
from support.servers import Server
from support.slices import examples, size
from support.transfer_kit import export, same_bson, xls

FORMATS = ("csv", "tsv", "xlsx")
ID = ObjectId("65a000000000000000000001")
DAY = DatetimeMS(datetime(2026, 1, 31, 12))

LOOKALIKES = [
    *("", " ", " a ", "10115", "007", "1.10", "1,5", "a;b", "true", "null", "NA", "=1+1", "'=1"),
    *("Due_x0020_x0031_", "_x0020\r"),
    *("-x", "[1]", f"ObjectId({ID})", str(ID), "2026-01-31T12:00:00.000Z", "a\r\nb", '"', "\t"),
]
TEXT = st.sampled_from(LOOKALIKES) | st.text(st.characters(codec="utf-8"), max_size=6)
OBJECT_IDS = st.binary(min_size=12, max_size=12).map(ObjectId)
KEY_TYPES = [
    TEXT,
    OBJECT_IDS,
    st.booleans(),
    st.integers(-(2**31), 2**31 - 1),
    st.integers(-(2**63), 2**63 - 1).map(Int64),
    st.floats(allow_nan=False) | st.just(float("nan")),
    st.decimals(-(10**20), 10**20, places=2).map(Decimal128),
    (st.integers(-(2**63), 2**63 - 1) | st.integers(0, 2**42)).map(DatetimeMS),
    st.binary(min_size=1, max_size=4),
    st.binary(min_size=16, max_size=16).map(lambda data: Binary(data, 4)),
    st.binary(min_size=1, max_size=4).map(lambda data: Binary(data, 128)),
    st.builds(Timestamp, st.integers(1, 2**32 - 1), st.integers(1, 9)),
]
OTHER_TYPES = [
    st.sampled_from([Regex("a/b", "i"), Regex("^x"), RawRegex("a", "g")]),
    st.builds(
        Code, TEXT.filter(lambda text: "\0" not in text), st.none() | st.just({"a": Int64(1)})
    ),
    st.builds(Symbol, TEXT),
    st.builds(DBPointer, st.just("a.b"), OBJECT_IDS),
    st.sampled_from([None, UNDEFINED, MinKey(), MaxKey(), {}]),
]
SCALARS = st.one_of(*KEY_TYPES, *OTHER_TYPES)
NAMES = st.sampled_from(["a", "b", "No.", "PM2.5", "two  words", "=x", "0", "t[0]"])
ARRAYS = st.lists(SCALARS | st.fixed_dictionaries({"a": SCALARS}), max_size=3)
VALUES = SCALARS | ARRAYS | st.dictionaries(NAMES, SCALARS, max_size=2)
IDS = st.one_of(*KEY_TYPES, st.sampled_from([None, MinKey()])).filter(lambda key: key != "")
COMPOUND_IDS = st.dictionaries(st.sampled_from("xy"), st.one_of(KEY_TYPES), min_size=1)
COLLECTIONS = st.sampled_from([IDS, COMPOUND_IDS]).flatmap(
    lambda ids: st.lists(
        st.builds(lambda key, rest: {"_id": key, **rest}, ids, st.dictionaries(NAMES, VALUES)),
        min_size=1,
        max_size=4,
        unique_by=lambda document: order.key(document["_id"]),
    )
)
# Shrinking would take minutes, because each example is written to the server.
PROPERTY = settings(
    max_examples=examples(200), phases=[Phase.generate], suppress_health_check=list(HealthCheck)
)


@pytest.fixture
def things(server: Server) -> Iterator[Any]:
    with MongoClient(server.uri) as client:
        yield client.tools.things
        client.drop_database("tools")


def edit(data: bytes, kind: str, row: int, column: str, value: Any) -> bytes:
    """Replace one cell with that of a value, and save the table again."""
    if kind != "xlsx":
        delimiter = "," if kind == "csv" else "\t"
        rows = list(csv.reader(io.StringIO(data.decode(), newline=""), delimiter=delimiter))
        rows[row + 1][rows[0].index(column)] = format_cell(value)
        text = io.StringIO(newline="")
        csv.writer(text, delimiter=delimiter, quoting=csv.QUOTE_ALL).writerows(rows)
        return text.getvalue().encode()
    book = CalamineWorkbook.from_filelike(io.BytesIO(data))
    rows, *hidden = (
        book.get_sheet_by_name(name, load_merged_cells=False).to_python()
        for name in book.sheet_names
    )
    rows[row + 1][rows[0].index(column)] = worksheet_cell(value)
    out = io.BytesIO()
    options = {"strings_to_formulas": False, "default_date_format": "yyyy-mm-dd", "in_memory": True}
    with Workbook(out, options | {"remove_timezone": True}) as workbook:
        for name, content in zip(book.sheet_names, [rows, *hidden], strict=True):
            sheet = workbook.add_worksheet(name)
            for number, cells in enumerate(content):
                sheet.write_row(number, 0, cells)
    return out.getvalue()


@pytest.mark.sweep("csv")
@pytest.mark.parametrize("kind", FORMATS)
@PROPERTY
@given(COLLECTIONS, st.sampled_from(["merge", "upsert"]), st.sampled_from([None, True, False]))
def test_an_unedited_export_changes_nothing(things, kind, documents, mode, escape) -> None:
    store(things, documents)
    data = export(documents, format=kind, escape_formulas=escape, uuid=collection_uuid(things))
    result = merge(things, data, kind, mode=mode)
    assert same_bson(stored(things), documents)
    assert (result.written, result.warnings) == (result.unchanged, [])


@pytest.mark.long
@pytest.mark.parametrize("kind", FORMATS)
@PROPERTY
@given(COLLECTIONS, st.data())
def test_one_edited_cell_changes_one_field(things, kind, documents, data) -> None:
    values = data.draw(st.sampled_from([*KEY_TYPES, ARRAYS]))
    old, new = data.draw(values), data.draw(values)
    row = data.draw(st.integers(0, len(documents) - 1))
    documents = [{**one, "row": n, "in": {"kept": ID}} for n, one in enumerate(documents)]
    documents[row]["in"]["edited"] = old
    store(things, documents)
    merge(things, edit(export(documents, format=kind), kind, row, "in.edited", new), kind)
    after = stored(things)
    value = after[row]["in"]["edited"]
    after[row]["in"]["edited"] = old
    assert same_bson(after, documents)
    cell = worksheet_cell(new) if kind == "xlsx" else format_cell(new)
    if format_cell(old) not in ("", " ", "\t", "null", "NA") and not str(cell).startswith("'"):
        assert type(value) is type(old)
        assert is_cell_of(cell, value) or order.equal(value, new)


@pytest.mark.sweep("--upsertFields item-csv")
@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("flags", ["--mode merge", "--mode upsert", "--upsertFields item"])
def test_the_commands_keep_every_document(server, things, tmp_path, kind, flags) -> None:
    documents = [
        {"_id": ID, "item": "lamp", "at": DAY, "ok": True, "tags": ["a", "b"], "zip": "10115"},
        {"_id": ObjectId(), "item": "bed", "price": Decimal128("19.90"), "at": None},
    ]
    store(things, documents)
    file = str(tmp_path / f"things.{kind}")
    assert "price (decimal)" in psdb(server, "export", "-c", "things", "-o", file).stderr
    done = psdb(server, "import", file, *flags.split())
    assert (done.returncode, "warning" in done.stderr) == (0, False)
    assert "2 document(s) were already up to date" in done.stderr
    assert same_bson(stored(things), documents)
    assert psdb(server, "import", file, "--mode", "delete").returncode == 0
    assert stored(things) == []


def test_a_csv_file_as_a_spreadsheet_saves_it(things) -> None:
    first = {"_id": "1", "price": Decimal128("19.90"), "n": 1.0, "ok": True, "zip": "02134"}
    store(things, [first, {**first, "_id": "2"}])
    merge(things, "_id;price;n;ok;zip\n1;19,9;1;TRUE;02134\n2;20,5;3;FALSE;02135\n")
    edited = {"_id": "2", "price": Decimal128("20.5"), "n": 3.0, "ok": False, "zip": "02135"}
    assert same_bson(stored(things), [first, edited])


@pytest.mark.parametrize(("old", "cell", "cause"), [
    ("02134", "2134", "lost digits of '02134'"), ("4111111111111111", "4.11111E+15", "lost digits"),
    (Int64(4111111111111111), "4.11111E+15", "lost digits"), ("+4915112", "4915112", "lost digits"),
    ("4111111111111119", "4111111111111110", "lost digits"), (20, "#DIV/0!", "is an error"),
    ("lamp", "#N/A", "is an error"),
])  # fmt: skip
def test_a_damaged_cell_stops_a_merge_before_any_write(things, monkeypatch, old, cell, cause):
    monkeypatch.setattr(spool, "_BLOCK_ITEMS", 1)
    documents = [{"_id": 1, "n": 1, "v": old}, {"_id": 2, "n": 2, "v": old}]
    store(things, documents)
    table = f"_id,n,v\n1,5,{format_cell(old)}\n2,2,{cell}\n"
    with pytest.raises(TransferError, match=f"line 3: .* in column 'v' .*{cause}"):
        merge(things, table)
    assert same_bson(stored(things), documents)
    if cell.startswith("#"):
        merge(things, table, read={"parse_grace": "skipField"})
        assert stored(things) == [{**documents[0], "n": 5}, documents[1]]
    else:
        merge(things, table, read={"column_types": {"v": "string"}})
        assert stored(things)[1]["v"] == cell


def test_a_key_that_has_lost_its_zeros(things) -> None:
    store(things, [{"_id": "02134", "n": 1}])
    with pytest.raises(TransferError, match="'2134' in column '_id' has lost digits of '02134'"):
        merge(things, "_id,n\n2134,2\n")
    merge(things, "_id,n\n2134,2\n", mode="delete")
    assert stored(things) == [{"_id": "02134", "n": 1}]


def test_placeholders_in_a_merge(things) -> None:
    store(things, [{"_id": 1, "n": 5}, {"_id": 2, "n": ""}, {"_id": 3}, {"_id": 4, "n": 1}])
    with pytest.raises(TransferError, match="line 3: the key '_id' has no value, but 'NA'"):
        merge(things, "_id,n\n1,6\nNA,7\n")
    merge(things, "_id,n\n1,\n2,\n3,\n4,NA\n")
    assert [one.get("n", "none") for one in stored(things)] == [None, "", "none", None]


@pytest.mark.parametrize("options", [{}, {"column_types": {"k": "int32"}}])
def test_a_placeholder_does_not_match_a_document_without_a_key(things, options) -> None:
    documents = [{"_id": 1, "k": None, "n": 7}, {"_id": 2, "n": 8}, {"_id": 3, "k": 1, "n": 9}]
    store(things, documents)
    with pytest.raises(TransferError, match="line 2: the key 'k' has no value, but 'NA'"):
        merge(things, "k,n\nNA,0\n1,0\n", read=options, upsert_fields=["k"])
    assert stored(things) == documents
    merge(things, "k,n\nNA,0\n1,0\n", read=options, upsert_fields=["k"], mode="delete")
    assert stored(things) == documents[:2]


def test_a_merge_of_xls_distinguishes_an_error_from_a_blank_cell(things) -> None:
    store(things, [{"_id": 1, "n": 20}])
    cells = {(0, 0): "_id", (0, 1): "n", (1, 0): 1}
    with pytest.raises(TransferError, match="'#DIV/0!' in column 'n' is an error"):
        merge(things, xls(cells | {(1, 1): "#DIV/0!"}), "xls")
    merge(things, xls(cells), "xls")
    assert stored(things) == [{"_id": 1, "n": None}]


def test_an_upsert_removes_the_column_that_was_deleted_from_a_workbook(things) -> None:
    store(things, documents := [{"_id": 1, "a": 1, "b": 2}])
    data = export(documents, format="xlsx", uuid=collection_uuid(things))
    merge(
        things, edit(edit(data, "xlsx", 0, "b", None), "xlsx", -1, "b", None), "xlsx", mode="upsert"
    )
    assert stored(things) == [{"_id": 1, "a": 1}]


@pytest.mark.parametrize("heading", ["b", "in.b"])
def test_a_deleted_column_undoes_no_later_change(things, heading) -> None:
    store(things, documents := [{"_id": 1, "b": 2, "in": {"a": 1, "b": 2}}])
    data = export(documents, format="xlsx", uuid=collection_uuid(things))
    data = edit(edit(data, "xlsx", 0, heading, None), "xlsx", -1, heading, None)
    things.update_one({}, {"$set": {"new": 1, "in.new": [], heading: 3}})
    changed = stored(things)
    with pytest.raises(TransferError, match=f"line 2: column '{heading}' .* changed it to '3'"):
        merge(things, data, "xlsx", mode="upsert")
    assert stored(things) == changed
    things.update_one({}, {"$set": {heading: 2}})
    merge(things, data, "xlsx", mode="upsert")
    del (changed[0] if heading == "b" else changed[0]["in"])["b"]
    assert stored(things) == changed


def test_a_workbook_writes_only_its_edited_cells(server, things, tmp_path) -> None:
    store(things, [{"_id": n, "price": 10 * n, "item": f"secret{n}"} for n in (1, 2, 3)])
    file = tmp_path / "things.xlsx"
    psdb(server, "export", "-c", "things", "-o", str(file))
    exported = file.read_bytes()
    record = CalamineWorkbook.from_filelike(io.BytesIO(exported)).get_sheet_by_index(
        1, load_merged_cells=False
    )
    assert "secret" not in str(record.to_python())
    things.update_one({"_id": 1}, {"$set": {"price": 11}})
    things.update_one({"_id": 3}, {"$set": {"added": True}})
    things.delete_one({"_id": 2})
    changed = stored(things)
    for mode in ("merge", "upsert"):
        assert merge(things, exported, "xlsx", mode=mode).unchanged == 3
    for row, cause in ((0, "changed it to '11' since the export"), (1, "has been deleted")):
        with pytest.raises(TransferError, match=f"line {row + 2}: .*{cause}.* --overwrite"):
            merge(
                things, edit(edit(exported, "xlsx", 2, "price", 0), "xlsx", row, "price", 5), "xlsx"
            )
    assert stored(things) == changed
    for _ in range(2):
        merge(things, edit(exported, "xlsx", 0, "item", "lamp"), "xlsx")
        assert stored(things) == [{"_id": 1, "price": 11, "item": "lamp"}, changed[1]]
    assert merge(things.database.other, exported, "xlsx").unchanged == 0
    assert psdb(server, "import", str(file), "--mode", "merge", "--overwrite").returncode == 0
    assert sorted(one["price"] for one in stored(things)) == [10, 20, 30]


def test_a_workbook_without_ids_is_merged_by_its_key(server, things, tmp_path) -> None:
    store(things, [{"sku": sku, "n": 1} for sku in "abc"])
    file = tmp_path / "things.xlsx"
    psdb(server, "export", "-c", "things", "-o", str(file), "-f", "sku,n")
    things.update_one({"sku": "a"}, {"$set": {"n": 2}})
    things.delete_one({"sku": "b"})
    merge(things, edit(file.read_bytes(), "xlsx", 2, "n", 9), "xlsx", upsert_fields=["sku"])
    assert [(one["sku"], one["n"]) for one in stored(things)] == [("a", 2), ("c", 9)]


@pytest.mark.parametrize(
    "flags",
    [[], ["--drop", "--columnType=zip=string", "--columnType=code=string"], ["--mode", "upsert"]],
)
def test_the_types_of_the_collection_come_first(server, things, flags) -> None:
    first = {"_id": 1, "at": DAY, "price": Decimal128("1.50"), "zip": "02134", "n": 1, "x": 0.5}
    store(things, [first | {"ok": True, "code": "a"}])
    table = "_id,at,price,zip,n,x,ok,code\n2,31.01.2026 12:00,19.90,80202,2.5,3,false,2024-01-31\n"
    assert psdb(server, "import", "-c", "things", *flags, stdin=table).returncode == 0
    second = {"_id": 2, "at": DAY, "price": Decimal128("19.90"), "zip": "80202", "n": 2.5, "x": 3.0}
    assert same_bson(stored(things)[-1:], [second | {"ok": False, "code": "2024-01-31"}])


@pytest.mark.parametrize("cell", ["02134", "unknown", '"1,234"'])
def test_a_cell_that_is_not_of_the_stored_type_stops_an_insert(server, things, cell) -> None:
    store(things, [{"_id": 1, "zip": 80202}])
    flags, table = ["-c", "things", "--drop"], f"_id,zip\n2,10115\n3,{cell}\n"
    done = psdb(server, "import", *flags, stdin=table)
    assert (done.returncode, stored(things)) == (1, [{"_id": 1, "zip": 80202}])
    assert "line 3: " in done.stderr
    assert "add --columnType zip=string" in done.stderr
    psdb(server, "import", *flags, "--columnType", "zip=string", stdin=table)
    assert things.distinct("zip") == sorted(["10115", cell.strip('"')])


def test_new_rows_get_the_types_of_the_collection(things) -> None:
    store(things, [{"_id": ID, "at": DAY, "zip": "10115", "n": Int64(1)}])
    merge(things, "_id,at,zip,n\n,2026-01-31T12:00:00Z,80202,2\n,2026-01-31T12:00:00Z,80202,2\n")
    _, *added = stored(things)
    assert [type(one.pop("_id")) for one in added] == [ObjectId, ObjectId]
    assert same_bson(added, [{"at": DAY, "zip": "80202", "n": Int64(2)}] * 2)


@pytest.mark.parametrize(("old", "cell"), [(DAY, "soon"), (DAY, "45322"), (20, "$21"), (True, "x")])
@pytest.mark.parametrize("key", [1, 2], ids=["stored row", "new row"])
def test_a_cell_that_is_not_of_the_stored_type_stops_a_merge(things, old, cell, key) -> None:
    store(things, [{"_id": 1, "v": old}])
    with pytest.raises(TransferError, match=r"line 2: .* not of the stored type.* --parseGrace"):
        merge(things, f"_id,v\n{key},{cell}\n")
    assert stored(things) == [{"_id": 1, "v": old}]


@pytest.mark.parametrize(("others", "options"), [
    ([], {"parse_grace": "autoCast"}), ([], {"basic_types": True}), ([{"_id": 2, "at": "x"}], {}),
])  # fmt: skip
def test_a_change_of_type_is_reported_unless_it_is_declared(things, others, options) -> None:
    store(things, [{"_id": 1, "at": DAY, "zip": 10115}, *others])
    options |= {"column_types": {"zip": "string"}}
    result = merge(things, "_id,at,zip\n1,soon,10115\n", read=options)
    assert stored(things) == [{"_id": 1, "at": "soon", "zip": "10115"}, *others]
    assert "'soon' in column 'at' is not of the stored type, date" in str(*result.warnings)


def test_fields_without_a_column(things) -> None:
    document = {"_id": 1, "a": {"x": 1, "y": DAY}, "b": 2}
    store(things, [document])
    merge(things, "_id,a.x\n1,5\n1,6\n")
    assert stored(things) == [{"_id": 1, "a": {"x": 6, "y": DAY}, "b": 2}]
    merge(things, "_id,a.y\n1,2026-01-31T12:00:00.000Z\n", mode="upsert")
    assert stored(things) == [{"_id": 1, "a": {"y": DAY}}]


def test_the_last_row_of_a_key_wins(things) -> None:
    store(things, [{"_id": 1, "n": 5}, {"_id": 2, "n": 5}])
    assert merge(things, "_id,n\n1,6\n2,5\n1,5\n").unchanged == 1
    assert things.distinct("n") == [5]


def test_a_blank_key_does_not_match_a_document_without_the_field(things) -> None:
    store(things, [{"_id": 1, "v": 1}])
    merge(things, "k,v\n,2\n", mode="delete", upsert_fields=["k"])
    merge(things, "k,v\n,2\n", upsert_fields=["k"])
    assert [one["v"] for one in stored(things)] == [1, 2]


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("seed", range(size(4, 100)))
def test_generated_blank_keys(things, monkeypatch, kind, seed) -> None:
    monkeypatch.setattr(spool, "_BLOCK_ITEMS", 7)
    check_blank_keys(things, seed, kind, lambda rows: export(rows, format=kind))


def test_blank_keys_in_a_csv_file_as_a_spreadsheet_saves_it(things) -> None:
    store(things, [{"k": "", "price": Decimal128("19.90"), "ok": True, "at": DAY}])
    table = "k;price;ok;at\n" + ";19,9;TRUE;31.01.2026 12:00\n" * 2
    result = merge(things, table, upsert_fields=["k"])
    assert (result.unchanged, len(stored(things))) == (1, 2)


def test_blank_keys_without_the_comparison(things) -> None:
    """A user without the `find` privilege merges in this way. In JSON, "" remains a key."""
    merge(things, "k,v\na,1\n,2\n,4\n", read={"keep_cells": False}, upsert_fields=["k"])
    merge(things, '{"k": "", "v": 5}', "json", upsert_fields=["k"])
    assert sorted(one["v"] for one in stored(things)) == [1, 4, 5]


def test_blank_keys_with_drop(things, monkeypatch) -> None:
    monkeypatch.setattr(spool, "_BLOCK_ITEMS", 1)
    store(things, [{"k": "", "v": 1}])
    merge(things, "k,v\n,1\n,1\n", read={"drop": True}, upsert_fields=["k"], drop=True)
    assert [one["v"] for one in stored(things)] == [1, 1]


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("key", [ID, 1, DAY, Binary(bytes(16), 4)], ids=repr)
def test_a_key_of_another_type_stops_a_deletion(things, monkeypatch, kind, key) -> None:
    monkeypatch.setattr(spool, "_BLOCK_ITEMS", 1)
    store(things, documents := [{"_id": key, "n": 1}])
    rows = [{"_id": key, "n": "x"}, {"_id": "abc", "n": "x"}]
    with pytest.raises(TransferError, match=r"line 3: 'abc' in column '_id' is not of the stored"):
        merge(things, export(rows, format=kind), kind, mode="delete")
    assert same_bson(stored(things), documents)
    # Neither a key whose document is gone nor the type of another column is an error.
    assert merge(things, export(rows[:1] * 2, format=kind), kind, mode="delete").written == 1


def test_a_file_from_compass_is_merged(things) -> None:
    store(things, [{"_id": ID, "tags": ["x", "y", "z"], "items": [{"n": Int64(1)}, {"n": 2}]}])
    merge(things, f"_id,tags[0],tags[1],tags[2],items[0].n,items[1].n\n{ID},x,w,,1,\n")
    assert same_bson(stored(things), [{"_id": ID, "tags": ["x", "w"], "items": [{"n": Int64(1)}]}])


@pytest.mark.long
def test_several_batches_on_two_shards(tmp_path) -> None:
    documents = [{"_id": str(n), "k": DatetimeMS(n), "n": Int64(n)} for n in range(2100)]
    with Cluster(tmp_path / "data", "--shards", "2") as cluster, MongoClient(cluster.uri) as client:
        client.admin.command("shardCollection", "merged.c", key={"k": "hashed"})
        store(client.merged.c, documents)
        result = merge(client.merged.c, edit(export(documents, format="csv"), "csv", 2050, "n", 7))
        documents[2050]["n"] = Int64(7)
        after = sorted(stored(client.merged.c), key=lambda one: int(one["_id"]))
        assert (result.unchanged, same_bson(after, documents)) == (2099, True)


@pytest.mark.parametrize(("validator", "document", "reason"), [
    ({"$jsonSchema": {"properties": {"age": {"minimum": 0}}}}, '{"age": -1}',
     'age is -1, which violates {"minimum":0}'),
    ({"$jsonSchema": {"properties": {"a": {"items": {"required": ["n"]}}}}}, '{"a": [{}]}',
     "a.0.n is missing, which violates required"),
    ({"$jsonSchema": {"properties": {"_id": {}}, "additionalProperties": False}}, '{"x": 1}',
     'x is present, which violates {"additionalProperties":false}'),
    ({"$or": [{"a": {"$gt": 1}}, {"b": "x"}]}, '{"a": 0}',
     'a is 0, which violates {"$gt":1} or b violates {"$eq":"x"} (field was missing)'),
])  # fmt: skip
def test_a_validator_names_the_field_rule_and_value(server, things, validator, document, reason):
    things.database.create_collection("things", validator=validator)
    done = psdb(server, "import", "-c", "things", stdin=document)
    assert f"line 1: Document failed validation: {reason}\n" in done.stderr


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("mode", ["merge", "upsert", "delete"])
def test_a_table_without_its_key_is_refused(things, kind, mode) -> None:
    store(things, [{"_id": 1, "a": 1, "b": 2}])
    data = export([{"a": 1, "b": 3}], format=kind)
    for keys in (["_id"], ["a", "c"]):
        with pytest.raises(TransferError, match=f"no column for the key '{keys[-1]}'"):
            merge(things, data, kind, mode=mode, upsert_fields=keys)
    assert stored(things) == [{"_id": 1, "a": 1, "b": 2}]


@pytest.mark.parametrize(
    "source", [["-c", "things", "--pipeline", "[{$match: {}}]"], ["-c", "view"]]
)
def test_a_computed_workbook_is_merged_only_with_overwrite(
    server, things, tmp_path, source
) -> None:
    store(things, [{"_id": 1, "n": 1}, {"_id": 2, "n": 1}])
    things.database.create_collection("view", viewOn="things", pipeline=[])
    file = str(tmp_path / "things.xlsx")
    assert psdb(server, "export", *source, "-o", file).returncode == 0
    store(things, [{"_id": 1, "n": 2}])
    done = psdb(server, "import", file, "--mode", "merge")
    assert (done.returncode, stored(things)) == (1, [{"_id": 1, "n": 2}])
    assert "or add --overwrite" in done.stderr
    assert psdb(server, "import", file, "--mode", "merge", "--overwrite").returncode == 0
    assert stored(things) == [{"_id": 1, "n": 1}, {"_id": 2, "n": 1}]


def test_drop_keeps_strings_that_are_not_numbers_or_dates(server, things) -> None:
    store(things, [{"_id": 1, "zip": "10115", "note": "x"}])
    table = "_id,zip,note\n1,02134,true\n2,10115,5\n"
    assert psdb(server, "import", "-c", "things", "--drop", stdin=table).returncode == 0
    assert things.distinct("zip") == ["02134", "10115"]
