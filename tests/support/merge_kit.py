"""Stores exact BSON in a collection, and merges tables into it in process."""

from __future__ import annotations

import io
from typing import Any

from psdb.transfer.importing.loader import LoadResult, load
from psdb.transfer.importing.reader import read_input
from psdb.transfer.options import ReadOptions, WriteOptions
from psdb.transfer.raw_documents import encode_document
from psdb_base.encoding import bson_codec


def store(things: Any, documents: list[dict[str, Any]]) -> None:
    things.delete_many({})
    things.insert_many(list(map(encode_document, documents)))


def stored(things: Any) -> list[dict[str, Any]]:
    return list(map(bson_codec.decode, bson_codec.split(b"".join(things.find_raw_batches()))))


def merge(
    things: Any, data: bytes | str, kind: str = "csv", read: Any = (), **write: Any
) -> LoadResult:
    stream = io.BytesIO(data.encode() if isinstance(data, str) else data)
    result = LoadResult()
    with read_input(
        stream,
        ReadOptions(**{"keep_cells": True, **dict(read)}),
        collection=things,
        name=f"t.{kind}",
    ) as checked:
        load(things, checked, WriteOptions(**{"mode": "merge", **write}), result)
    assert not result.errors
    return result
