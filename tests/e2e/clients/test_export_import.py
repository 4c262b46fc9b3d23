"""`psdb export` and `psdb import`: round trips in mongoexport's JSON and CSV formats."""

from __future__ import annotations

import datetime
import gzip
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from bson import Binary, Decimal128, Int64, ObjectId, Regex, Timestamp
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient

from psdb_base.documents.values import UNDEFINED, DBPointer, Symbol
from psdb_base.encoding import bson_codec
from support.export_kit import psdb, run
from support.replication_kit import free_ports
from support.servers import Server

EVERYTHING = {
    "_id": ObjectId("64b0c0ffee0123456789abcd"),
    "int": 1,
    "long": Int64(2**40),
    "double": 1.5,
    "date": datetime.datetime(2026, 1, 2, 3, 4, 5, 678000),
    "text": 'quotes " and ünïcødé',
    "binary": Binary(b"\x00\xff", 5),
    "regex": Regex("^a", "i"),
    "stamp": Timestamp(5, 6),
    "decimal": Decimal128("1.20"),
    "null": None,
    "yes": True,
    "list": [1, [2, {"a": 3}]],
    "object": {"b": 1, "a": 2},
}


@pytest.fixture
def things(server: Server) -> Iterator[Any]:
    with MongoClient(server.uri) as client:
        client.drop_database("tools")
        client.tools.things.insert_many([{"_id": n, "a": n % 3, "b": {"c": n}} for n in range(9)])
        yield client.tools.things
        client.drop_database("tools")


@pytest.mark.parametrize("flags", [(), ("--jsonArray",)])
def test_every_type_survives_a_round_trip(
    server: Server, things: Any, tmp_path: Path, flags: tuple[str, ...]
) -> None:
    things.insert_one(EVERYTHING)
    out = str(tmp_path / "out.json")
    done = psdb(server, "export", "-c", "things", "--jsonFormat", "canonical", "-o", out, *flags)
    assert (done.returncode, done.stderr) == (0, "exported 10 records\n")
    done = psdb(server, "import", "-c", "copy", *flags, out)
    assert "10 document(s) imported successfully. 0 document(s) failed" in done.stderr
    copied = things.database.copy.aggregate([{"$sort": {"_id": 1}}])
    assert list(copied) == list(things.aggregate([{"$sort": {"_id": 1}}]))
    types = {"$type": "$long"}
    (row,) = things.database.copy.aggregate([{"$match": {"int": 1}}, {"$project": {"t": types}}])
    assert row["t"] == "long"


def test_query_and_field_selection(server: Server, things: Any) -> None:
    done = psdb(
        server,
        "export",
        "-c",
        "things",
        "-q",
        '{"a": {"$in": [1, 2]}}',
        "-f",
        "b.c",
        "--sort",
        '{"_id": -1}',
        "--skip",
        "1",
        "--limit",
        "2",
        "--quiet",
    )
    assert [json.loads(line) for line in done.stdout.splitlines()] == [
        {"_id": 7, "b": {"c": 7}},
        {"_id": 5, "b": {"c": 5}},
    ]
    assert done.stderr == ""
    assert psdb(server, "export", "-c", "things", "-q", "{a: }").returncode == 1


def test_csv_round_trip(server: Server, things: Any, tmp_path: Path) -> None:
    things.insert_one({"_id": "text", "a": "one, two", "b": {"c": 'a "b"'}})
    out = tmp_path / "out.csv"
    done = psdb(
        server, "export", "-c", "things", "--type", "csv", "-f", "_id,a,b.c,none", "-o", str(out)
    )
    assert done.returncode == 0
    assert out.read_text().splitlines()[0] == "_id,a,b.c,none"
    flags = ["--type", "csv", "--headerline", "--ignoreBlanks", "--columnType", "*=auto"]
    done = psdb(server, "import", "-c", "copy", *flags, str(out))
    assert done.returncode == 0
    assert list(things.database.copy.find()) == list(things.find())
    assert psdb(server, "export", "-c", "things", "--type", "csv").returncode == 1


def test_modes(server: Server, things: Any) -> None:
    lines = '{"_id": 1, "a": "new"}\n{"_id": 100,\n "a": "new"} {"_id": 2, "x": 1}'
    done = psdb(server, "import", "-c", "things", stdin=lines)
    assert "1 document(s) imported successfully. 2 document(s) failed" in done.stderr
    assert "line 3: E11000 duplicate key" in done.stderr
    assert done.returncode == 1
    assert psdb(server, "import", "-c", "things", "--stopOnError", stdin=lines).returncode == 1
    psdb(server, "import", "-c", "things", "--mode", "merge", stdin=lines)
    assert things.find_one(2) == {"_id": 2, "a": 2, "b": {"c": 2}, "x": 1}
    psdb(server, "import", "-c", "things", "--mode", "upsert", stdin=lines)
    assert things.find_one(2) == {"_id": 2, "x": 1}
    by_a = '{"a": "new", "y": 1}'
    psdb(server, "import", "-c", "things", "--mode", "upsert", "--upsertFields", "a", stdin=by_a)
    assert things.find_one({"y": 1})["_id"] == 1
    done = psdb(server, "import", "-c", "things", "--mode", "delete", stdin='{"_id": 2}')
    assert "1 document(s) deleted" in done.stderr
    psdb(server, "import", "-c", "things", "--drop", stdin='{"_id": "only"}')
    assert list(things.find()) == [{"_id": "only"}]


@pytest.mark.long
def test_extended_forms_are_read_wherever_they_begin(server: Server, things: Any) -> None:
    plain = json.dumps({"_id": 0, "text": "x" * 1_100_000})
    for form in ("$numberLong", "\\u0024numberLong"):
        things.drop()
        text = f'{plain}\n{{"_id": {{"{form}": "1"}}}}'
        assert psdb(server, "import", "-c", "things", stdin=text).returncode == 0
        assert list(map(type, things.distinct("_id"))) == [int, Int64]


def test_bad_input_is_reported(server: Server, things: Any) -> None:
    done = psdb(server, "import", "-c", "things", stdin='{"_id": "x"} {"_id": ')
    assert done.returncode == 1
    assert "document 2 is not valid JSON" in done.stderr
    done = psdb(server, "import", "-c", "things", stdin='[{"_id": "y"}, 5]')
    assert "not an object" in done.stderr
    assert things.count_documents({}) == 9
    assert psdb(server, "import", "-c", "things", "/nowhere").returncode == 1


def test_a_file_by_its_name_alone(server: Server, tmp_path: Path) -> None:
    """The format, header and collection are inferred from the file name."""
    file = tmp_path / "named sales.CSV"
    file.write_text("city,n\nBern,1\nOslo,2\n", encoding="utf-8")
    assert psdb(server, "import", str(file)).returncode == 0
    with MongoClient(server.uri) as client:
        rows = client.tools["named sales"].find({}, {"_id": 0}).sort("n")
        assert list(rows) == [{"city": "Bern", "n": 1}, {"city": "Oslo", "n": 2}]
    nameless = psdb(server, "import")
    assert nameless.returncode == 2
    assert "--collection" in nameless.stderr


def test_deprecated_types_survive_a_round_trip(server: Server, things: Any) -> None:
    pointer = DBPointer("a.b", ObjectId())
    raw = bson_codec.encode({"_id": 1, "u": UNDEFINED, "s": Symbol("ë"), "p": pointer})
    things.database.old.insert_one(RawBSONDocument(raw))
    text = psdb(server, "export", "-c", "old", "--jsonFormat", "canonical").stdout
    assert psdb(server, "import", "-c", "copy", stdin=text).returncode == 0
    assert list(things.database.copy.find_raw_batches()) == [raw]


@pytest.mark.parametrize(
    "content",
    [b"PK\x03\x04\xfb", b"a,b\n" + b"1,2\n" * 2000 + b'3,"', b'{"a":1}\n' * 2000 + b"{"],
    ids=["workbook", "csv", "json"],
)
def test_nothing_is_dropped_before_the_input_is_checked(
    server: Server, things: Any, tmp_path: Path, content: bytes
) -> None:
    (tmp_path / "things.dat").write_bytes(content)
    done = psdb(server, "import", "--drop", str(tmp_path / "things.dat"))
    assert (done.returncode, len(done.stderr.splitlines())) == (1, 1)
    assert things.count_documents({}) == 9


@pytest.mark.long
def test_an_oversized_document_fails_the_import(server: Server, things: Any) -> None:
    text = f'{{"_id": 10}}\n{{"a": "{"x" * 17_000_000}"}}\n{{"_id": 11}}'
    done = psdb(server, "import", "-c", "things", "--drop", stdin=text)
    assert (done.returncode, things.count_documents({})) == (1, 9)
    done = psdb(server, "import", "-c", "things", stdin=text)
    assert (done.returncode, things.count_documents({})) == (1, 11)
    assert "line 2: the document has 17,000,013 bytes" in done.stderr


def test_an_ordered_import_stops_at_the_first_error(server: Server, things: Any) -> None:
    text = "".join(f'{{"_id": {n}}}\n' for n in (-1, 0, *range(10, 1510)))
    done = psdb(server, "import", "-c", "things", "--maintainInsertionOrder", stdin=text)
    assert (done.returncode, things.count_documents({})) == (1, 10)
    done = psdb(server, "import", "-c", "things", "-j", "3", stdin=text)
    assert "1500 document(s) imported successfully. 2 document(s) failed" in done.stderr


def test_upsert_fields_imply_upsert(server: Server, things: Any) -> None:
    keyed = things.database.keyed
    keyed.insert_one({"_id": 1, "k": "a", "old": 1})
    text = '{"k": "a", "v": 2} {"_id": 7, "k": "n"}'
    assert psdb(server, "import", "-c", "keyed", "--upsertFields", "k", stdin=text).returncode == 0
    assert list(keyed.find()) == [{"_id": 1, "k": "a", "v": 2}, {"_id": 7, "k": "n"}]
    flags = ["-c", "keyed", "--upsertFields", "k", "--mode"]
    assert psdb(server, "import", *flags, "insert", stdin=text).returncode == 2
    psdb(server, "import", *flags, "delete", stdin='{"k": {"$gt": ""}}')
    assert keyed.count_documents({}) == 2


def test_validation_and_write_concern(server: Server, things: Any) -> None:
    things.database.create_collection("strict", validator={"a": {"$type": "int"}})
    assert psdb(server, "import", "-c", "strict", stdin="{}").returncode == 1
    flags = ["-c", "strict", "--bypassDocumentValidation", "--writeConcern"]
    assert psdb(server, "import", *flags, "{w: 1, j: true}", stdin="{}").returncode == 0
    assert psdb(server, "import", *flags, "5", stdin="{}").returncode == 1


def test_a_dry_run_needs_no_server() -> None:
    done = run("import", "--dry-run", "--drop", stdin="n;zip\n" + "1,5;007\n" * 9)
    assert (done.returncode, done.stdout) == (0, '{"n":1.5,"zip":"007"}\n' * 5)
    assert done.stderr.startswith("psdb import: detected CSV, UTF-8, delimiter ';', decimal comma")


@pytest.mark.parametrize("name", ["out.CSV", "out.tsv", "out.xlsx", "out.json", "new/out.csv.gz"])
def test_the_file_name_selects_the_format(
    server: Server, things: Any, tmp_path: Path, name: str
) -> None:
    out = tmp_path / name
    pretty = psdb(server, "export", "-c", "things", "-o", str(out), "--pretty")
    assert pretty.returncode == (0 if name == "out.json" else 2)
    assert psdb(server, "export", "-c", "things", "-o", str(out)).returncode == 0
    done = psdb(server, "import", str(out))
    assert f"detected {name.split('.')[1].upper()}" in done.stderr
    assert list(things.database.out.find()) == list(things.find())
    if out.suffix == ".gz":
        assert gzip.decompress(out.read_bytes()).startswith(b"_id,a,b.c\n0,0,0\n")


def test_a_failed_export_leaves_the_file_intact(
    server: Server, things: Any, tmp_path: Path
) -> None:
    out = tmp_path / "kept"
    out.write_text("old")
    out.chmod(0o600)
    for flags in (["--type", "csv"], ["-q", '{"$bad": 1}'], ["-c", "none", "--assertExists"]):
        done = psdb(server, "export", "-c", "things", "-o", str(out), *flags)
        assert (done.returncode, len(done.stderr.splitlines()), out.read_text()) == (1, 1, "old")
        assert "full error" not in done.stderr
    assert psdb(server, "export", "-c", "things", "-o", str(out)).returncode == 0
    assert (list(tmp_path.iterdir()), out.stat().st_mode & 0o777) == ([out], 0o600)


def test_a_missing_collection_fails_the_export(server: Server, things: Any, tmp_path: Path) -> None:
    out = tmp_path / "kept.json"
    out.write_text("old")
    done = psdb(server, "export", "-c", "thigns", "-o", str(out))
    assert (done.returncode, "thigns' does not exist" in done.stderr) == (1, True)
    assert out.read_text() == "old"
    things.database.create_collection("view", viewOn="things", pipeline=[{"$match": {"a": -1}}])
    for flags in (["-c", "view"], ["-c", "thigns", "--allowEmpty"]):
        assert psdb(server, "export", *flags).returncode == 0


@pytest.mark.parametrize("name", ["things.2025.json", "things.2025", "things.old.csv.gz"])
def test_a_file_name_with_further_dots_needs_a_collection(server, things, tmp_path, name) -> None:
    (tmp_path / name).write_text('{"a": 1}')
    done = psdb(server, "import", "--drop", str(tmp_path / name))
    assert (done.returncode, things.count_documents({})) == (2, 9)
    assert "--collection" in done.stderr


@pytest.mark.parametrize("text", ["", "\n", "[]", "a,b\n"])
def test_an_empty_input_drops_nothing(server: Server, things: Any, text: str) -> None:
    flags = ["-c", "things", "--drop", *["--headerline"] * ("," in text)]
    done = psdb(server, "import", *flags, stdin=text)
    assert (done.returncode, things.count_documents({})) == (1, 9)
    assert psdb(server, "import", *flags, "--allowEmpty", stdin=text).returncode == 0
    assert things.count_documents({}) == 0


@pytest.mark.parametrize(("name", "start"), [
    ("out.json.bz2", b"BZh"), ("out.csv.xz", b"\xfd7zXZ"), ("out.zst", b"\x28\xb5\x2f\xfd"),
    ("out.csv.zip", b"PK"), ("out.xlsx.gz", b"\x1f\x8b"),
])  # fmt: skip
def test_the_extension_selects_the_compression(server, things, tmp_path, name, start) -> None:
    out = tmp_path / name
    assert psdb(server, "export", "-c", "things", "-o", str(out)).returncode == 0
    assert out.read_bytes().startswith(start)
    assert psdb(server, "import", str(out)).returncode == 0
    assert list(things.database.out.find()) == list(things.find())


@pytest.mark.parametrize(
    "name", ["x.bson", "x.xml.gz", "x.tar.gz", "x.parquet --type json", "x.csv --type json"]
)
def test_the_extension_of_another_format_is_refused(server, things, tmp_path, name) -> None:
    name, *flags = name.split()
    done = psdb(server, "export", "-c", "things", "-o", str(tmp_path / name), *flags)
    assert (done.returncode, list(tmp_path.iterdir())) == (2, [])


def test_parquet_names_its_extra(server, things, tmp_path, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    done = psdb(server, "export", "-c", "things", "-o", str(tmp_path / "out.parquet"))
    assert (done.returncode, list(tmp_path.iterdir())) == (1, [])
    assert "install PSDB with the extra 'parquet'" in done.stderr


def test_the_results_of_a_pipeline(server: Server, things: Any) -> None:
    stages = '{$group: {_id: "$a", n: {$sum: "$b.c"}}}, {$sort: {_id: -1}}'
    flags = ["-c", "things", "--pipeline"]
    done = psdb(server, "export", *flags, f"[{stages}]", "--type", "csv", "-f", "n,_id")
    assert done.stdout == "n,_id\n15,2\n12,1\n9,0\n"
    for wrong in (['[{$out: "x"}]'], ['[{"$merge": "x"}]'], ["{}"], ["["], ["[]", "-q", "{}"]):
        assert psdb(server, "export", *flags, *wrong).returncode == 2
    assert things.database.list_collection_names() == ["things"]


def test_array_elements_as_columns(server: Server, things: Any, tmp_path: Path) -> None:
    things.database.points.insert_one({"_id": 1, "at": [3, 4]})
    (tmp_path / "fields").write_text("_id\nat.0\nat.1\n")
    flags = ["--type", "csv", "--fieldFile", str(tmp_path / "fields")]
    text = psdb(server, "export", "-c", "points", "--noHeaderLine", *flags).stdout
    assert text == "1,3,4\n"
    psdb(server, "import", "-c", "copy", "--useArrayIndexFields", *flags, stdin=text)
    assert list(things.database.copy.find()) == [{"_id": 1, "at": [3, 4]}]


def test_ways_to_name_the_server(server: Server, things: Any) -> None:
    port = str(server.port)
    for address in (["--host", f"127.0.0.1:{port}"], ["--port", port], [server.uri]):
        where = [*address, "-d", "tools", "-c", "things"]
        assert run("import", *where, "--drop", stdin='{"_id": "ë"}').returncode == 0
        done = run("export", *where, "--readPreference", '{mode: "nearest", tagSets: [{}]}')
        assert done.stdout == '{"_id":"ë"}\n'
    assert psdb(server, "export", "-c", "things", "--port", port).returncode == 2


@pytest.mark.long
@pytest.mark.parametrize("tool", ["import", "export"])
def test_driver_errors_are_one_line(server: Server, tool: str) -> None:
    (port,) = free_ports(1)
    uri = f"mongodb://127.0.0.1:{port}/?serverSelectionTimeoutMS=50"
    done = run(tool, "--uri", uri, "-c", "c", "--quiet", stdin="{}")
    (line,) = done.stderr.splitlines()
    assert f"cannot reach the server (127.0.0.1:{port}" in line
    assert "Topology" not in line
    assert "Traceback" in run(tool, "--uri", uri, "-c", "c", "-v", stdin="{}").stderr
    done = psdb(server, tool, "-c", "c", "--quiet", "-u", "nobody", "-p", "wrong", stdin="{}")
    assert done.stderr == (
        f"psdb {tool}: Authentication failed; check --username, --password and "
        "--authenticationDatabase\n"
    )
