"""The recorded suite: one file for each area, holding xz-compressed BSON documents.

The files have the cases and the answers of the latest version of MongoDB. A subdirectory for each
older version has the answers that differ there.
"""

from __future__ import annotations

import lzma
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import bson
import msgspec

from psdb.compat.cases import Batch, Topology, to_document
from psdb.compat.connection import CODEC
from psdb_base.documents.values import Document
from psdb_base.mongodb_versions import LATEST, Version

DIRECTORY: Final = Path(__file__).with_name("recordings")
_SUFFIX: Final = ".bson.xz"


class Recording(msgspec.Struct, frozen=True):
    """A batch with MongoDB's answers.

    Attributes:
        version: The version of MongoDB that answered.
        answers: For each topology on which the batch runs, the answers to each case. They are None
            where MongoDB's answers varied between runs.
    """

    batch: Batch
    version: str
    answers: dict[Topology, list[Any]]


def areas() -> list[str]:
    return sorted(path.name.removesuffix(_SUFFIX) for path in DIRECTORY.glob(f"*{_SUFFIX}"))


def read(area: str, version: Version = LATEST) -> Iterator[Recording]:
    changes = [] if version is LATEST else _load(area, version)
    changed = {(row["batch"], row["topology"]): row["answers"] for row in changes}
    for number, document in enumerate(_load(area, LATEST)):
        for topology, answers in document["answers"].items():
            for position, answer in changed.get((number, topology), ()):
                answers[position] = answer
        yield msgspec.convert(document, Recording)


def write(area: str, documents: Iterable[Recording | Document], version: Version = LATEST) -> None:
    data = b"".join(bson.encode(to_document(document)) for document in documents)
    _path(area, version).parent.mkdir(exist_ok=True)
    _path(area, version).write_bytes(lzma.compress(data, preset=6 | lzma.PRESET_EXTREME))


def _load(area: str, version: Version) -> list[Document]:
    return bson.decode_all(lzma.decompress(_path(area, version).read_bytes()), CODEC)


def _path(area: str, version: Version) -> Path:
    return DIRECTORY / ("" if version is LATEST else str(version)) / f"{area}{_SUFFIX}"
