"""The stored data directories of earlier releases; see `make.py`."""

from __future__ import annotations

import base64
import json
import tarfile
from pathlib import Path

import bson

from e2e.formats.contents import Ask, answer, contents, validated
from psdb_base.documents.values import Document

HERE = Path(__file__).resolve().parent
RELEASES = sorted(path.name for path in HERE.iterdir() if list(path.glob("*.tar.xz")))


class Stored:
    """A data directory of a release and its expected contents.

    Attributes:
        described: The description that `make.py` stored with it.
    """

    def __init__(self, release: str, name: str) -> None:
        self._archive = HERE / release / f"{name}.tar.xz"
        text = (HERE / release / f"{name}.json").read_text(encoding="utf-8")
        self.described: Document = json.loads(text)

    def unpack(self, directory: Path) -> Path:
        """Extract the files into a directory."""
        with tarfile.open(self._archive) as archive:
            archive.extractall(directory)
        return directory

    def files(self, below: str, root: str) -> dict[str, bytes]:
        """Return the files under a directory in the form that a simulated disk uses."""
        found = {}
        with tarfile.open(self._archive) as archive:
            for member in archive:
                if member.isfile() and member.name.startswith(below):
                    file = archive.extractfile(member)
                    assert file is not None
                    found[f"{root}/{member.name.removeprefix(below)}"] = file.read()
        return found

    async def check(self, ask: Ask, *, sharded: bool = False, retry: bool = True) -> None:
        """Compare a server's data with the fixture, and check that retries change nothing."""
        if retry:
            for row in self.described["retried"]:
                command = bson.decode(base64.b64decode(row["command"]))
                assert await answer(ask, command) == row["answer"], command
        found = await contents(ask, sharded=sharded)
        expected = self.described["contents"]
        _keep_set_parameters(found, expected)
        _show_bounds_as_doubles(expected)
        assert found == expected
        assert await validated(ask, found) == []


def _keep_set_parameters(found: Document, expected: Document) -> None:
    """Omit unset cluster parameters from both sides, because they differ between releases."""
    name = "reply to getClusterParameter"
    if name in expected:
        rows = expected[name]["clusterParameters"]
        rows = [row for row in rows if "clusterParameterTime" in row]
        names = [row["_id"] for row in rows]
        for document, kept in ((expected, rows), (found, found[name]["clusterParameters"])):
            document[name]["clusterParameters"] = [row for row in kept if row["_id"] in names]


def _show_bounds_as_doubles(expected: Document) -> None:
    """Bounds of `2d` indexes are doubles, as in MongoDB. Release c3f0074 listed them as given."""
    for described in expected.values():
        for index in described.get("indexes", ()) if type(described) is dict else ():
            for name in {"min", "max"} & index.keys():
                (number,) = index[name].values()
                index[name] = {"$numberDouble": str(float(number))}
