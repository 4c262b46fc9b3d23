"""Reading the intact lines of a file that may be damaged."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

from psdb_store.files.data_file import BLOCK_BYTES
from psdb_store.log.lines import has_valid_checksum
from psdb_world.ports import Disk

_LINE_START: Final = re.compile(rb'\{"c":"[0-9a-f]{8}","(?:rid|gone|index|lsid|local)":')
_ROW_START: Final = re.compile(r'\{"ns":"(?:[^"\\]|\\.)*","uuid":"([0-9a-f]{32})","options":')


def legible_rows(manifest: bytes) -> dict[bytes, dict[str, Any]]:
    """Return the collections of a damaged manifest that still parse, by UUID. None is verified."""
    text, rows = manifest.decode(errors="replace"), {}
    for found in _ROW_START.finditer(text):
        with suppress(ValueError):
            rows[bytes.fromhex(found[1])] = json.JSONDecoder().raw_decode(text, found.start())[0]
    return rows


def intact_lines(disk: Disk, path: str, report: Callable[[str], None]) -> Iterator[bytes]:
    """Yield the lines with a valid checksum, without newlines, and report the others."""
    for number, line in enumerate(_lines(disk, path), 1):
        if has_valid_checksum(line):
            yield line
        elif line.strip(b" "):  # a journal may end in padding
            report(f"{path}:{number}: the line is damaged")
            # Damage to a newline joins the next line to this one.
            starts = [found.start() for found in _LINE_START.finditer(line)]
            if starts and starts[-1] and has_valid_checksum(line[starts[-1] :]):
                yield line[starts[-1] :]


def _lines(disk: Disk, path: str) -> Iterator[bytes]:
    file = disk.open(path)
    try:
        offset, rest = 0, b""
        while block := file.read_at(offset, max(BLOCK_BYTES, len(rest))):
            offset += len(block)
            *lines, rest = (rest + block).split(b"\n")
            yield from lines
        yield rest
    finally:
        file.close()
