"""The manifest: the list of files that make up the last checkpoint, and its log position.

`manifest.json` is a single line and is replaced atomically:

| field | meaning |
|---|---|
| `psdb` | "manifest" |
| `format` | 3 |
| `entries` | format of the last log entry; absent in format 2 |
| `index`, `term`, `hash` | log position of the checkpoint |
| `time` | cluster time of that entry, `{"$timestamp":{"t","i"}}` |
| `nextFile` | number of the next data file |
| `membership` | replica set configuration at that index (null for a standalone member) |
| `membershipIndex` | index of the configuration's entry; absent without one, and in older files |
| `terms` | `[first index, term]` for each term in the log up to `index` |
| `prepared` | list of prepared transactions: `lsid`, `txnNumber`, `time`, `effects`, `decided` |
| `collections` | list: `ns`, `uuid`, `options`, `indexes`, `nextRid`, `count`, `dataSize`, `files`|
| `files` | list (of one): `path`, `bytes`, `lines`, `garbage` (optional), `digest` |
| `sessions` | like `files`, possibly empty: the file of retryable-write records |

Format 1 stored the session records inline in `sessions`. Formats 1 and 2 are still read. Options
and index specifications are Extended JSON, like documents.
"""

from __future__ import annotations

import posixpath
from typing import Any, Final

import orjson
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_store.files.document_json import read_document
from psdb_store.files.durable import read_metadata_file
from psdb_store.log.lines import seal
from psdb_store.log.segments import START, Position
from psdb_world.ports import Disk

FORMAT: Final = 3
NAME: Final = "manifest.json"


def empty() -> dict[str, Any]:
    """Return the manifest of a data directory that has no checkpoint yet."""
    return {
        "index": START.index, "term": START.term, "hash": START.hash, "nextFile": 1,
        "time": {"$timestamp": {"t": 0, "i": 0}},
        "collections": [], "sessions": [], "membership": None, "prepared": [],
    }  # fmt: skip


def read_manifest(disk: Disk, dbpath: str) -> dict[str, Any]:
    """Read the manifest. Raises if it is corrupt or in a newer format."""
    manifest = read_metadata_file(disk, f"{dbpath}/{NAME}", "manifest", FORMAT)
    return empty() if manifest is None else with_normalized_paths(manifest)


def with_normalized_paths(manifest: dict[str, Any]) -> dict[str, Any]:
    """Normalize a manifest's paths so that they match directory listings.

    Earlier versions allowed an empty database name, which gave paths like `data//collection`.
    """
    for file in files_of(manifest):
        file["path"] = posixpath.normpath(file["path"])
    return manifest


def position_of(manifest: dict[str, Any]) -> Position:
    return Position(manifest["index"], manifest["term"], manifest["hash"])


def time_of(manifest: dict[str, Any]) -> Timestamp:
    stamp = manifest["time"]["$timestamp"]
    return Timestamp(stamp["t"], stamp["i"])


def membership_of(manifest: dict[str, Any]) -> tuple[int, Document] | None:
    """Return the log index and document of a manifest's replica set configuration, if any.

    Older manifests lack that index, so the manifest's own index is used instead.
    """
    value = manifest["membership"]
    if value is None:
        return None
    return manifest.get("membershipIndex", manifest["index"]), read_document(dict(value))[1]


def without_data(manifest: dict[str, Any]) -> dict[str, Any]:
    """Return the manifest of a witness at the same log position."""
    return manifest | {"collections": [], "sessions": [], "prepared": []}


def entry_format_of(manifest: dict[str, Any]) -> int:
    """Return the format of the last log entry that the checkpoint covers."""
    return int(manifest.get("entries", 1))


def document_fragment(doc: Document) -> orjson.Fragment:
    """Return a document as a JSON fragment that can be embedded in the manifest."""
    return orjson.Fragment(document_line(encode(doc), doc))


def files_of(manifest: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the entries (path, length, digest) of all files that a manifest lists."""
    files = [file for c in manifest["collections"] for file in c["files"]]
    return files + [row for row in manifest["sessions"] if "path" in row]


def is_data_path(path: str) -> bool:
    """Return whether a manifest path stays inside the `data` or `sessions` directory."""
    return path.startswith(("data/", "sessions/")) and is_inside(path)


def is_inside(path: str) -> bool:
    """Return whether a relative path stays inside the data directory."""
    return ".." not in path.split("/")


def line_of(manifest: dict[str, Any]) -> bytes:
    """Return the line of a manifest that was parsed, and possibly changed."""
    fields = {name: value for name, value in manifest.items() if name != "c"}
    return seal(orjson.dumps({"psdb": "manifest", "format": FORMAT} | fields)[1:])


def manifest_line(
    position: Position,
    time: Timestamp,
    next_file: int,
    collections: list[dict[str, Any]],
    sessions: list[dict[str, Any]],
    membership: tuple[int, Document] | None,
    terms: list[tuple[int, int]],
    entries: int,
    prepared: list[dict[str, Any]],
) -> bytes:
    fields = {
        "psdb": "manifest", "format": FORMAT, "entries": entries,
        "index": position.index, "term": position.term, "hash": position.hash,
        "time": {"$timestamp": {"t": time.time, "i": time.inc}},
        "nextFile": next_file,
        "membership": None if membership is None else document_fragment(membership[1]),
        **({} if membership is None else {"membershipIndex": membership[0]}),
        "terms": terms, "prepared": prepared, "collections": collections, "sessions": sessions,
    }  # fmt: skip
    return seal(orjson.dumps(fields)[1:])
