"""The documents of one of PSDB's data files. Its JSON alone is ambiguous for some of them."""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import BinaryIO, Final

import orjson
from msgspec import msgpack

from psdb.transfer.errors import Problem, TransferError
from psdb.transfer.extended_json.reader import JsonReader
from psdb_base.errors import MongoError
from psdb_store.files.data_file import check_header
from psdb_store.files.document_json import read_document
from psdb_store.repair.intact_lines import intact_among
from psdb_store.repair.scratch import Scratch, ScratchRecords
from psdb_world.real import RealDisk

_OF_SERVER: Final = re.compile(rb'"c": ?"[0-9a-f]{8}"|","(?:rid":\d+,"o"|gone":\d+\}|psdb":")')
"""A line of the server still has one of these parts if it is damaged or reformatted."""


def read_data_file(file: BinaryIO, errors: list[Problem]) -> Iterator[tuple[int, bytes]]:
    """Yield the line and the BSON of each record's last version, and of each added document.

    Startup also sets aside the documents that a user has appended to a data file, as plain JSON.
    Any other line without a valid checksum is reported in `errors`.
    """
    scratch, number = Scratch(RealDisk()), 0
    records, added = ScratchRecords(scratch), ScratchRecords(scratch)

    def lines() -> Iterator[bytes]:
        nonlocal number
        file.seek(0)
        for line in file:
            number += 1
            yield line.removeprefix(codecs.BOM_UTF8).strip()  # as an editor may have saved it

    def read_unsealed(_number: int, line: bytes) -> None:
        if not (documents := _plain_documents(line)):
            errors.append(Problem(number, "the line is damaged, and is not imported"))
        for raw in documents:
            added[len(added) + 1] = msgpack.encode((number, raw))

    for line in intact_among(lines(), read_unsealed):
        row = orjson.loads(line)
        if "rid" in row:
            records[row["rid"]] = msgpack.encode((number, read_document(row["o"])[0]))
        elif "gone" in row:
            records.pop(row["gone"], None)
        else:
            try:
                check_header("the input", line)
            except MongoError as error:
                raise TransferError(error.message) from None
    for table in (records, added):
        yield from map(msgpack.decode, table.values())


def _plain_documents(line: bytes) -> list[bytes]:
    if not _OF_SERVER.search(line):
        with suppress(TransferError, UnicodeError):
            return [raw for _, raw in JsonReader(io.StringIO(line.decode()), legacy=False)]
    return []
