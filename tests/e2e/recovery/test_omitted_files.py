"""The command that `psdb repair` prints imports the documents of an omitted file, byte for byte."""

import shutil
import subprocess
import sys
import uuid

import bson
import pytest
from bson import Binary, Code, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS
from bson.raw_bson import RawBSONDocument

import psdb
from psdb.transfer.errors import TransferError
from psdb.transfer.importing.reader import read_input
from psdb.transfer.options import ReadOptions
from psdb.transfer.raw_documents import RAW_OPTIONS
from psdb_store.files.data_file import deletion_line, header_line, record_line
from psdb_store.log.lines import seal
from support.forking import run_psdb

VALUES = [
    1, Int64(1), 2**60 + 1, 1.0, -0.0, float("nan"), float("inf"), Decimal128("1.20"),
    None, True, [], {}, [[{"a": 1.0}]], ObjectId("a" * 24), DatetimeMS(1), DatetimeMS(-(2**62)),
    b"\xff", Binary(b"ab", 2), Binary.from_uuid(uuid.UUID(int=7)), Regex("^a", "ix"), Code("f"),
    Code("f", {"a": Int64(1)}), Timestamp(5, 6), MinKey(), MaxKey(), DBRef("c", 1, "d"),
    {"$oid": "a" * 24}, {"$numberLong": "5"}, {"$date": "x"}, {"$date": {"$numberLong": "5"}},
    {"$regex": "a", "$options": "i"}, {"$binary": 1}, {"$undefined": True}, [{"$minKey": 1}],
    "é\n\0\u2028", {"$psdbExact": "AA==", "readable": {}}, {"c": "00000000", "rid": 1, "o": {}},
]  # fmt: skip
ELEMENTS = [  # those that PyMongo cannot write: undefined, symbol, pointer, and a repeated name
    b"\x06v\0",
    b"\x0ev\0\2\0\0\0a\0",
    b"\x0cv\0\2\0\0\0c\0" + bytes(12),
    b"\x08v\0\1\x08v\0\0",
]


def _documents():
    yield from (bson.encode({"_id": f"v{n}", "v": value}) for n, value in enumerate(VALUES))
    for n, element in enumerate(ELEMENTS):
        body = bson.encode({"_id": n})[4:-1] + element + b"\0"
        yield (len(body) + 4).to_bytes(4, "little") + body


def _stored(collection):
    return [one.raw for one in collection.with_options(RAW_OPTIONS).find()]


@pytest.mark.long
@pytest.mark.parametrize("is_damaged", [False, True])
def test_the_printed_command_imports_every_type(tmp_path, is_damaged):
    with psdb.open(other := tmp_path / "other") as client:
        client.shop.o.insert_many([RawBSONDocument(raw, RAW_OPTIONS) for raw in _documents()])
        # An insert would replace this value with the current time.
        client.shop.o.update_one({"_id": "last"}, {"$set": {"v": Timestamp(0, 0)}}, upsert=True)
        expected = _stored(client.shop.o)
    assert expected == [*_documents(), bson.encode({"_id": "last", "v": Timestamp(0, 0)})]
    with psdb.open(data := tmp_path / "my data") as client:
        client.notes.n.insert_many({"_id": n} for n in range(3))
    (copy,) = shutil.copytree(other / "shard0/data/shop", data / "shard0/data/shop").glob("o/*")
    if is_damaged:
        copy.write_bytes(copy.read_bytes().replace(b'"v0"', b'"w0"'))
    (own,) = data.glob("shard0/data/notes/n/*")
    own.write_bytes(own.read_bytes().replace(b'"_id":1', b'"_id":7'))
    for flags in (["--dry-run"], []):
        report = run_psdb("repair", f"--dbpath={data}", *flags).stdout
        assert "this file of shop.o is left out" in report
        assert report.count(f"{own}:3: the line is damaged") == 1
    typed = f'psdb() {{ "$0" -m psdb "$@"; }}; {report.splitlines()[-1]}'
    done = subprocess.run(["sh", "-c", typed, sys.executable], capture_output=True, text=True)
    assert (done.returncode, done.stderr.count("line 2: the line is damaged")) == (is_damaged,) * 2
    with psdb.open(data) as client:
        (name,) = client.recovered.list_collection_names()
        assert _stored(client.recovered[name]) == expected[is_damaged:]


@pytest.mark.long
@pytest.mark.parametrize(
    "flags", [["--mode=upsert"], ["--mode=merge"], ["--mode=upsert", "--upsertFields=absent"]]
)
def test_every_mode_keeps_an_empty_timestamp(tmp_path, flags):
    documents = [{"_id": n, "v": Timestamp(0, n % 2)} for n in range(3)]
    lines = (
        record_line(n + 1, b'{"_id":%d,"v":{"$timestamp":{"t":0,"i":%d}}}' % (n, n % 2))
        for n in range(3)
    )
    (file := tmp_path / "file").write_bytes(header_line("a.b", bytes(16)) + b"".join(lines))
    data = tmp_path / "data"
    done = run_psdb(
        "import", f"--dbpath={data}", "--type=psdb", "-d", "a", "-c", "b", *flags, str(file)
    )
    assert "3 document(s) imported successfully" in done.stderr
    with psdb.open(data) as client:
        assert list(client.a.b.find()) == documents


def _read(file, *lines):
    file.write_bytes(b"".join(lines))
    with read_input(file, ReadOptions(format="psdb")) as checked:
        return checked.preview(9), [error.line for error in checked.errors]


def test_only_the_last_intact_version_of_a_record_is_read(tmp_path):
    first, second, third = (record_line(n, b'{"n":%d}' % n) for n in (1, 2, 3))
    lines = [
        b"\xef\xbb\xbf" + header_line("a.b", bytes(16)),
        first,
        second.replace(b"\n", b"\r\n"),
        third,
        record_line(1, b'{"n":4}'),
        deletion_line(3),
        b'\n{"n": {"$numberInt": "5"}}\n',
        first.replace(b'"c"', b'"d"'),
        deletion_line(2).replace(b"gone", b"bone"),
        b'{"o": {}, "c": "00000000", "rid": 1}\n',
        third[:-4],
    ]
    assert _read(tmp_path / "file", *lines) == ([{"n": 4}, {"n": 2}, {"n": 5}], [9, 10, 11, 12])
    with pytest.raises(TransferError, match="format"):
        _read(tmp_path / "file", seal(b'"psdb":"data","format":99}'))
