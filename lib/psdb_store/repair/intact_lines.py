"""Reading the intact lines of a file that may be damaged."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from itertools import islice, pairwise
from typing import Any, Final

from psdb_store.files.data_file import BLOCK_BYTES, new_digest
from psdb_store.log.lines import has_valid_checksum
from psdb_world.ports import Disk

_LINE_START: Final = re.compile(rb'\{"c":"[0-9a-f]{8}","(?:rid|gone|index|lsid|local|psdb)":')
_ROW_START: Final = re.compile(r'\{"ns":"(?:[^"\\]|\\.)*","uuid":"([0-9a-f]{32})","options":')


def legible_rows(manifest: bytes) -> dict[bytes, dict[str, Any]]:
    """Return the collections of a damaged manifest that still parse, by UUID. None is verified."""
    text, rows = manifest.decode(errors="replace"), {}
    for found in _ROW_START.finditer(text):
        with suppress(ValueError):
            rows[bytes.fromhex(found[1])] = json.JSONDecoder().raw_decode(text, found.start())[0]
    return rows


def intact_lines(
    disk: Disk, path: str, report: Callable[[int, bytes], None], size: float = math.inf
) -> Iterator[bytes]:
    """Yield the lines with a valid checksum in the first `size` bytes, without newlines.

    `report` receives the number and the text of each other line.
    """
    return intact_among(_lines(disk, path, size), report)


def intact_among(lines: Iterable[bytes], report: Callable[[int, bytes], None]) -> Iterator[bytes]:
    """Like `intact_lines`, for the lines of any source."""
    for number, line in enumerate(lines, 1):
        if has_valid_checksum(line):
            yield line
        elif line.strip(b" "):  # a journal may end in padding
            report(number, line)
            # Damage to a newline joins two lines, and an editor may add a carriage return.
            starts = {0, *(found.start() for found in _LINE_START.finditer(line))}
            for start, end in pairwise([*sorted(starts), len(line)]):
                parts = line[start:end], line[start : end - 1]
                yield from islice(filter(has_valid_checksum, parts), 1)


def has_digest(disk: Disk, path: str, entry: dict[str, Any]) -> bool:
    """Return whether a file starts with the bytes that its manifest entry describes."""
    digest = new_digest()
    for block in _blocks(disk, path, entry["bytes"]):
        digest.update(block)
    return bool(digest.hexdigest() == entry["digest"])


def _lines(disk: Disk, path: str, size: float) -> Iterator[bytes]:
    rest: list[bytes] = []
    for block in _blocks(disk, path, size):
        *lines, last = block.split(b"\n")
        if lines:
            lines[0], rest = b"".join([*rest, lines[0]]), []
        yield from lines
        rest.append(last)
    yield b"".join(rest)


def _blocks(disk: Disk, path: str, size: float) -> Iterator[bytes]:
    with closing(disk.open(path)) as file:
        offset = 0
        while block := file.read_at(offset, int(min(BLOCK_BYTES, size - offset))):
            offset += len(block)
            yield block
