"""The recorded suite: one file for each area, holding xz-compressed BSON documents."""

from __future__ import annotations

import lzma
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import bson
import msgspec

from psdb.compat.cases import Batch, Topology, to_document
from psdb.compat.connection import CODEC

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


def read(area: str) -> Iterator[Recording]:
    data = lzma.decompress((DIRECTORY / f"{area}{_SUFFIX}").read_bytes())
    for document in bson.decode_iter(data, CODEC):
        yield msgspec.convert(document, Recording)


def write(area: str, recordings: Iterable[Recording]) -> None:
    data = b"".join(bson.encode(to_document(recording)) for recording in recordings)
    compressed = lzma.compress(data, preset=6 | lzma.PRESET_EXTREME)
    (DIRECTORY / f"{area}{_SUFFIX}").write_bytes(compressed)
