"""The documents that a repair may not have recovered exactly, each with the reason."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import orjson

from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.encoding.extjson import document_line
from psdb_store.files.data_file import record_line
from psdb_store.log.lines import PREFIX_BYTES

_RECORD_ID: Final = re.compile(rb'"(?:rid|gone)":(\d{1,18})[,}]')


class _Doubt(NamedTuple):
    reason: str
    checksum: bytes = b""
    key: Any = None


class Doubts:
    """The doubts about the records of one collection. A later whole version settles a doubt."""

    def __init__(self) -> None:
        self._by_rid: dict[int, _Doubt] = {}

    def __contains__(self, rid: object) -> bool:
        return rid in self._by_rid

    def add_line(self, where: str, line: bytes) -> bool:
        """Doubt the record of a damaged line. Return False if its id is not legible."""
        if found := _RECORD_ID.match(line, PREFIX_BYTES):
            reason = f"its later line {where} is damaged"
            self._by_rid[int(found[1])] = _Doubt(reason, line[:PREFIX_BYTES])
        return found is not None

    def add_change(self, effect: dict[str, Any], index: int) -> None:
        """Doubt a record that lacks the version for which a change was made."""
        doubt = self._by_rid.get(effect["rid"], _Doubt(f"entry {index} changed a lost version"))
        self._by_rid[effect["rid"]] = doubt._replace(key=effect.get("k"))

    def settle(self, rid: int) -> None:
        self._by_rid.pop(rid, None)

    def checksums(self) -> list[tuple[int, bytes]]:
        """Return the records whose last line is damaged, each with that line's checksum field."""
        return [(rid, doubt.checksum) for rid, doubt in self._by_rid.items() if doubt.checksum]

    def settle_by_checksum(self, records: Mapping[int, bytes]) -> None:
        """Settle the doubts about versions that have the checksum of their damaged line."""
        for rid, checksum in self.checksums():
            if (raw := records.get(rid)) is not None and line_of(rid, raw).startswith(checksum):
                self.settle(rid)

    def findings(self, records: Mapping[int, bytes]) -> Iterator[str]:
        """Describe the remaining doubts. A lost document is named only if the journal names it."""
        for rid, doubt in self._by_rid.items():
            if (raw := records.get(rid)) is not None:
                yield f"the document {id_text(raw)} may be outdated: {doubt.reason}"
            elif doubt.key is not None:
                yield f"the document {orjson.dumps(doubt.key).decode()} is lost: {doubt.reason}"


def line_of(rid: int, raw: bytes) -> bytes:
    return record_line(rid, document_line(raw, decode(raw)))


def id_text(raw: bytes) -> str:
    """Return the filter that selects a document, in Extended JSON."""
    key = {"_id": decode(raw).get("_id")}
    return document_line(encode(key), key).decode()
