"""The choice of an interpreter, and PSDB on platforms that lack a package or sync slowly."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager
from functools import partial

import pytest
from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError, OperationFailure
from xlsxwriter import Workbook

from psdb_base import optional
from support.errors import code_of
from support.servers import ROOT

pytestmark = pytest.mark.long


def starting_with(code, directory):
    """Return an environment in which every interpreter first runs some code."""
    directory.mkdir(exist_ok=True)
    (directory / "sitecustomize.py").write_text(code)
    return os.environ | {"PYTHONPATH": str(directory)}


@pytest.fixture
def bare(tmp_path):
    code = f"import sys; sys.modules.update({dict.fromkeys(optional.PACKAGES)})"
    return starting_with(code, tmp_path / "site")


def python(env, *words, **options):
    return subprocess.run(
        [sys.executable, *words], env=env, capture_output=True, text=True, **options
    )


@contextmanager
def serving(path, env, *flags, crashes=True):
    command = [sys.executable, "-m", "psdb", "up", "--port=0"]
    command += flags or ("--logpath=log", "--logappend")
    with subprocess.Popen(command, cwd=path, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            with MongoClient(process.stdout.readline().split()[-1]) as client:
                yield client
        finally:
            (process.kill if crashes else process.terminate)()


@pytest.mark.parametrize("unsuitable", ["*", "*ensurepip*", "*libc*"])
def test_make_skips_an_unsuitable_python(tmp_path, unsuitable):
    for name, failing in (("python3.14", unsuitable), ("python3", unsuitable), ("python3.15", "x")):
        text = f'#!/bin/sh\ncase "$*" in {failing}) exit 127;; -m*) echo {name}; exit 1;; esac'
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    command = [ROOT / ".ci/venv", tmp_path / "venv"]
    done = subprocess.run(command, env={"PATH": tmp_path}, capture_output=True, text=True)
    assert done.stdout == "python3.15\n"


def test_each_feature_names_its_missing_package(tmp_path, bare):
    with Workbook(tmp_path / "a.xlsx") as workbook:
        workbook.add_worksheet().write_column(0, 0, ["n", 1])
    with serving(tmp_path, bare) as client:
        assert "pip install PyICU" in str(client.admin.command("getLog", "startupWarnings"))
        client.test.c.insert_one({})
        with pytest.raises(OperationFailure, match="pip install quickjs-ng"):
            client.test.c.find_one({"$where": "true"})
    for words, package in (
        ("shell", "quickjs-ng"), ("import a.xlsx", "python-calamine"),
        ("export -c c", "PyICU"), ("export -c c -u a -p b", "setproctitle"),
    ):  # fmt: skip
        done = python(bare, "-m", "psdb", *words.split(), "--dbpath=psdb-data", cwd=tmp_path)
        assert f"pip install {package}" in done.stderr


@pytest.mark.parametrize("workers", ["0", "1"])
def test_pytest_reports_approximate_collations(tmp_path, bare, workers):
    (tmp_path / "test_a.py").write_text("def test_a(mongo_db): pass")
    done = python(bare, "-m", "pytest", "-n", workers, cwd=tmp_path)
    assert (done.returncode, done.stdout.count("collations are approximate")) == (0, 1)


@pytest.mark.skipif(bool(optional.absence("icu")), reason="needs ICU")
@pytest.mark.parametrize("flags", ["", "--replset rs --replicas 1", "--shards 2"])
def test_without_icu_only_a_new_use_of_an_unordered_locale_is_refused(tmp_path, bare, flags):
    zh, uk = {"locale": "zh"}, {"locale": "uk"}
    with serving(tmp_path, None, *flags.split(), crashes=False) as client:
        client.test.create_collection("default", collation=zh).insert_one({"a": "x"})
        client.test.indexed.create_index("a", collation=zh)
        client.test.create_collection("view", viewOn="default", collation=zh)
        client.test.plain.insert_many([{"a": "ä"}, {"a": "z"}])
    with serving(tmp_path, bare, *flags.split(), crashes=False) as client:
        db = client.test

        def commands(name, collation):
            named = {"collation": collation}
            yield {"find": name, **named}
            yield {"explain": {"find": name, **named}}
            yield {"aggregate": name, "pipeline": [], "cursor": {}, **named}
            yield {"count": name, **named}
            yield {"distinct": name, "key": "a", **named}
            if name != "view":
                yield {"findAndModify": name, "query": {"a": 0}, "remove": True, **named}
                yield {
                    "createIndexes": name,
                    "indexes": [{"key": {"a": 1}, "name": "a_1", **named}],
                }

        def writes(name, collation):
            yield partial(db[name].update_one, {"a": 0}, {"$set": {"b": 1}}, collation=collation)
            yield partial(db[name].replace_one, {"a": 0}, {}, collation=collation)
            yield partial(db[name].delete_many, {"a": 0}, collation=collation)
            yield lambda: client.admin.command(
                "bulkWrite",
                ops=[{"delete": 0, "filter": {"a": 0}, "multi": True, "collation": collation}],
                nsInfo=[{"ns": f"test.{name}"}],
            )

        for name in ("default", "indexed", "view"):
            for command in commands(name, zh):
                db.command(command)
        for write in (
            *writes("default", zh),
            *writes("indexed", zh),
            *writes("plain", {"locale": "en"}),
        ):
            write()
        for name, collation in (("plain", zh), ("missing", zh), ("default", uk)):
            for _ in range(3):  # a repeated statement is prepared
                for command in (*commands(name, collation), {"create": "new", "collation": zh}):
                    assert code_of(db.command, command) == 238, command
                for write in writes(name, collation):
                    assert code_of(write) == 238
        assert "new" not in db.list_collection_names()
        assert db.default.count_documents({"a": "x"}) == 1
        assert db.plain.find_one(sort=[("a", 1)], collation={"locale": "sv"})["a"] == "z"


@pytest.mark.skipif(bool(optional.absence("icu")), reason="needs ICU")
@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("is_written_with_icu", [False, True])
def test_unique_values_that_become_equal_all_remain(tmp_path, bare, is_written_with_icu, crashes):
    words = ["a", "мои", "мой"] if is_written_with_icu else ["a", "あ", "ア"]
    writer, reader = (None, bare) if is_written_with_icu else (bare, None)
    with serving(tmp_path, None) as client:
        client.test.create_collection("c", collation={"locale": "ru", "strength": 1})
    with serving(tmp_path, writer, crashes=crashes) as client:
        c = client.test.c
        c.create_index("word", unique=True)
        c.insert_many({"_id": word, "word": word} for word in words)
    with serving(tmp_path, reader) as client:
        c = client.test.c
        for order in ("$natural", "_id", "word"):
            assert [one["_id"] for one in c.find(hint=[(order, 1)])] == words
        assert len(list(c.find({"word": words[2]}))) == 2
        assert not client.test.command("validate", "c")["valid"]
        with pytest.raises(DuplicateKeyError):
            c.insert_one({"_id": words[2]})
        assert c.update_many({}, {"$set": {"n": 1}}).modified_count == 3
        assert c.delete_many({"word": words[1]}).deleted_count == 2
    with serving(tmp_path, writer) as client:
        assert list(client.test.c.find()) == [{"_id": "a", "word": "a", "n": 1}]


@pytest.mark.skipif(bool(optional.absence("icu")), reason="needs ICU")
def test_a_repair_keeps_unique_values_that_have_become_equal(tmp_path, bare):
    documents = [{"_id": word, "word": word} for word in ("мои", "мой")]
    with serving(tmp_path, None, crashes=False) as client:
        c = client.test.create_collection("c", collation={"locale": "ru", "strength": 1})
        c.create_index("word", unique=True)
        c.insert_many([*documents, {"_id": "damaged"}])
    (path,) = tmp_path.glob("psdb-data/**/data/test/c/*.jsonl")
    path.write_bytes(path.read_bytes().replace(b"damaged", b"#######"))
    done = python(bare, "-m", "psdb", "repair", "--dbpath=psdb-data", cwd=tmp_path)
    with serving(tmp_path, None) as client:
        assert list(client.test.c.find({"word": {"$exists": True}})) == documents
    assert "equals another one under the collation" in done.stdout + done.stderr


def test_only_a_lasting_server_flushes_the_drive_on_macos(tmp_path):
    flushed = tmp_path / "flushed"
    as_on_macos = f"""
import fcntl
from psdb_world.platforms import posix
fcntl.F_FULLFSYNC, real = -51, fcntl.fcntl
fcntl.fcntl = lambda *call: open({str(flushed)!r}, "w").close() if call[1] == -51 else real(*call)
posix.sync_data = posix.sync_directory = posix._sync_full
"""
    env = starting_with(as_on_macos, tmp_path / "site")
    (tmp_path / "test_a.py").write_text("def test_a(mongo_db): mongo_db.c.insert_one({})")
    assert python(env, "-m", "pytest", cwd=tmp_path).returncode == 0
    assert not flushed.exists()
    with serving(tmp_path, env):
        assert flushed.exists()
