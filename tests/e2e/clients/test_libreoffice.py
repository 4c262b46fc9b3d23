"""Workbooks that LibreOffice has saved again."""

from __future__ import annotations

import io
import shutil
import subprocess
import zipfile
from datetime import datetime
from pathlib import Path

import pytest
from bson import Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS
from pymongo import MongoClient
from xlsxwriter import Workbook

from support.export_kit import psdb
from support.merge_kit import store, stored
from support.transfer_kit import read, same_bson

pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(not shutil.which("soffice"), reason="needs LibreOffice"),
]
FORMATS = ("xlsx", "ods", "xls")


def saved(data: bytes, kind: str, directory: Path) -> Path:
    (source := directory / "things.xlsx").write_bytes(data)
    profile = f"-env:UserInstallation={(directory / 'profile').as_uri()}"
    command = [
        "soffice",
        profile,
        "--headless",
        "--convert-to",
        kind,
        "--outdir",
        directory / "out",
    ]
    subprocess.run([*command, source], check=True, capture_output=True)
    return directory / "out" / f"things.{kind}"


def replaced(data: bytes, old: bytes, new: bytes) -> bytes:
    with (
        zipfile.ZipFile(io.BytesIO(data)) as book,
        zipfile.ZipFile(out := io.BytesIO(), "w") as copy,
    ):
        for name in book.namelist():
            copy.writestr(name, book.read(name).replace(old, new))
    return out.getvalue()


@pytest.mark.parametrize("kind", FORMATS)
def test_only_the_edited_cells_are_merged(server, tmp_path, kind) -> None:
    fields = {"price": Decimal128("19.90"), "n": Int64(2**60), "x": 0.1 + 0.2, "ok": True}
    fields |= {
        "at": DatetimeMS(datetime(2026, 1, 31, 12, 0, 0, 250_000)),
        "old": DatetimeMS(-(2**42)),
    }
    texts = ["007", "=1+1", " a ", "a\nb", "_x0041_", "", "1e5", "'a", "é\tx"]
    fields |= {f"t{n}": text for n, text in enumerate(texts)} | {"in": {"tags": ["a", 1]}}
    documents = [{"_id": ObjectId(), "item": item, **fields} for item in ("lamp", "bed", "desk")]
    with MongoClient(server.uri) as client:
        things, path = client.tools.things, tmp_path / "export.xlsx"
        store(things, documents)
        psdb(server, "export", "-c", "things", "-o", str(path))
        things.update_many({}, {"$set": {"price": 1}})
        things.delete_one({"item": "desk"})
        path = saved(replaced(path.read_bytes(), b">lamp<", b">light<"), kind, tmp_path)
        done = psdb(server, "import", str(path), "--mode", "merge")
        after = stored(things)
        client.drop_database("tools")
    assert done.returncode == 0, done.stderr
    expected = [documents[0] | {"item": "light", "price": 1}, documents[1] | {"price": 1}]
    assert after == expected
    assert same_bson(after, expected)


@pytest.mark.parametrize("kind", FORMATS)
def test_negative_times(tmp_path, kind) -> None:
    with Workbook(out := io.BytesIO(), {"in_memory": True}) as book:
        sheet = book.add_worksheet()
        sheet.write_row(0, 0, ["a", "b"])
        for column, code in enumerate(["hh:mm", "[h]:mm"]):
            sheet.write_number(1, column, -0.25, book.add_format({"num_format": code}))
    data = saved(out.getvalue(), kind, tmp_path).read_bytes()
    assert read(data, "") == [{"a": "-6:00:00", "b": "-6:00:00"}]
