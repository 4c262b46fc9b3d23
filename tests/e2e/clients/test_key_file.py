"""`--keyFile` accepts exactly the files that MongoDB accepts."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from psdb.directory.key_file import KeyFileError, read_keys, write_key
from support.servers import Server

GOOD = {
    "abcdefgh": (b"abcdefgh",),
    "abcdefgh\n": (b"abcdefgh",),
    "abcd efgh\n ijkl\t\n": (b"abcdefghijkl",),
    '"abcdefgh"': (b"abcdefgh",),
    "123456": (b"123456",),
    "abc+/=": (b"abc+/=",),
    "a" * 1024: (b"a" * 1024,),
    "- abcdefgh\n- ijklmnop\n": (b"abcdefgh", b"ijklmnop"),
}
BAD = {
    "": "neither a key nor a list",
    "abcde": "has 5 characters",
    "a" * 1025: "has 1025 characters",
    "abc-defgh": "non-base64 characters",
    "abc: defgh": "neither a key nor a list",
    "- abcdefgh\n- [abcdefgh]\n": "neither a key nor a list",
    "- abcdefgh\n- abc\n": "has 3 characters",
    "- abcdefgh\n- abcdefgh\n- abcdefgh\n": "more than 2 keys",
    "{": "neither a key nor a list",
}


def file(directory: Path, content: str, mode: int = 0o600) -> str:
    path = directory / "key"
    path.write_text(content, encoding="utf-8")
    path.chmod(mode)
    return str(path)


@pytest.mark.parametrize("content", GOOD)
def test_keys(tmp_path: Path, content: str) -> None:
    assert read_keys(file(tmp_path, content)) == GOOD[content]


@pytest.mark.parametrize("content", BAD)
def test_invalid_keys(tmp_path: Path, content: str) -> None:
    with pytest.raises(KeyFileError, match=BAD[content]):
        read_keys(file(tmp_path, content))


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o610])
def test_open_permissions_are_rejected(tmp_path: Path, mode: int) -> None:
    with pytest.raises(KeyFileError, match="permissions"):
        read_keys(file(tmp_path, "abcdefgh", mode))


def test_generated_keys_are_random(tmp_path: Path) -> None:
    keys = []
    for name in ("one", "two"):
        write_key(tmp_path / name, os.urandom)
        keys += read_keys(str(tmp_path / name))
    assert len(set(keys)) == 2
    assert min(map(len, keys)) >= 64


def test_a_server_without_a_good_file_does_not_start(tmp_path: Path) -> None:
    path = tmp_path / "data"
    server = Server(["shardsvr", "--dbpath", str(path), "--keyFile", str(tmp_path / "none")], path)
    with pytest.raises(AssertionError, match="ended with 1"):
        server.start()
    assert "cannot use the key file" in server.log_text()
    assert not path.exists()
