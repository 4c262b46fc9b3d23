"""The format of write-ahead log segments, and the scan that verifies them during recovery.

A segment, `journal/<first index, 16 digits>.jsonl`, has three kinds of lines:

- the header, first: `{"c":…,"psdb":"journal","format":…,"first":…,"previousIndex":…,
  "previousTerm":…,"previousHash":…,"previousSegment":…,"wall":…}`;
- entries: `{"c":…,"index":…,…,"previous":"<hash of the previous entry>"}`, see `entry`;
- marker lines, which are not replicated or hashed: `{"c":…,"local":{"durable":…,"commit":…}}`.

The header's format is the highest entry format in the segment, so an older version of PSDB rejects
the log before it reads any entry. An entry in a newer format starts a new segment.

The scan distinguishes corruption from a torn tail. If the manifest, a later marker line or a later
header shows that the entry expected at a bad line was durable, the file is corrupt, and an error
names the file and line. Otherwise a crash tore the tail, and the log is truncated there.
"""

from __future__ import annotations

import math
import re
from typing import Any, Final

import orjson
from msgspec import Struct, field

from psdb_base.offset_index import OffsetIndex
from psdb_store.errors import StorageDamagedError, newer_format
from psdb_store.log.lines import HASH_ZERO, PREFIX_BYTES, has_valid_checksum, line_hash, seal

FORMAT: Final = 7
"""The newest entry format; `entry` describes the differences."""
OLDEST_WRITTEN_FORMAT: Final = 7
"""The format in which an older log continues. Every accepted peer reads it."""
WITH_CAUSAL_TIMES: Final = 4
"""The first entry format whose time is later than that of its causes in other replica sets."""
WITH_COMMANDS: Final = 4
"""The first entry format that has the field `command`."""
WITH_SPANS: Final = 6
"""The first entry format whose effects have timestamps of their own; see `spans`."""
NAME: Final = re.compile(r"\d{16}\.jsonl")
ONLY_PADDING: Final = "the file ends in padding"

_ENTRY: Final = b'"index":'
_LOCAL: Final = b'"local":'
_HEADER: Final = b'"psdb":"journal",'
_LOCAL_SHAPE: Final = re.compile(
    rb'\{"c":"[0-9a-f]{8}","local":\{"durable":(\d+),"commit":\d+\}\}\n'
)
_INDEX_AT: Final = PREFIX_BYTES + len(_ENTRY)
_PREVIOUS_BYTES: Final = len(f'"previous":"{HASH_ZERO}"}}')
_MARK_BYTES: Final = 64 * 1024


class Position(Struct):
    """A log position: an entry's index, its term and the hash of its line.

    Only `hash` ever changes: it is empty until the entry is sealed (see `sealing`).
    """

    index: int
    term: int
    hash: str


START: Final = Position(0, 0, HASH_ZERO)
"""The position before the first entry."""


class Segment(Struct):
    """One file of the write-ahead log.

    Attributes:
        name: The file name.
        before: Position of the last entry before this segment.
        previous: Name of the previous segment, without its extension.
        wall_ms: Wall time of its creation.
        size: Size in bytes, including the header.
        marks: A sparse index from log index to file offset.
        format: The highest entry format that the segment may contain.
        counted: A committed index, and the number of oplog documents in the segment up to there.
    """

    name: str
    before: Position
    previous: str | None
    wall_ms: int
    size: int = 0
    marks: OffsetIndex = field(default_factory=OffsetIndex)
    format: int = 1
    counted: tuple[int, int] | None = None

    @property
    def next_mark(self) -> int:
        """The offset at or after which the next line is added to `marks`."""
        return self.marks.offsets[-1] + _MARK_BYTES if self.marks.offsets else 0

    def mark(self, index: int, offset: int) -> None:
        """Add an entry's offset to `marks` if it is far enough from the previous mark."""
        if offset >= self.next_mark:
            self.marks.add(index, offset)

    def offset_before(self, index: int) -> int:
        """Return the offset of a line that starts at or before the given entry."""
        count = self.marks.count_to(index)
        return self.marks.offsets[count - 1] if count else 0


def segment_name(first_index: int) -> str:
    """Return the file name of the segment that starts at this index."""
    return f"{first_index:016d}.jsonl"


def first_segment(before: Position, wall_ms: int, format_: int) -> Segment:
    """Return the segment that begins a log after a checkpoint's position."""
    return Segment(segment_name(before.index + 1), before, None, wall_ms, format=format_)


def header_line(segment: Segment) -> bytes:
    header = {
        "psdb": "journal",
        "format": segment.format,
        "first": segment.before.index + 1,
        "previousIndex": segment.before.index,
        "previousTerm": segment.before.term,
        "previousHash": segment.before.hash,
        "previousSegment": segment.previous,
        "wall": segment.wall_ms,
    }
    return seal(orjson.dumps(header)[1:])


def marker_line(durable: int, commit: int) -> bytes:
    """Return a marker line, which records the durable and commit indexes."""
    return seal(b'"local":{"durable":%d,"commit":%d}}' % (durable, commit))


def parse_header(path: str, line: bytes) -> Segment | None:
    """Parse a header line without its newline; None if it is corrupt or not a header."""
    if not has_valid_checksum(line) or not line.startswith(_HEADER, PREFIX_BYTES):
        return None
    header: dict[str, Any] = orjson.loads(line)
    if header["format"] not in range(1, FORMAT + 1):
        raise newer_format(path, header["format"], FORMAT)
    before = Position(header["previousIndex"], header["previousTerm"], header["previousHash"])
    name = segment_name(before.index + 1)
    return Segment(name, before, header["previousSegment"], header["wall"], format=header["format"])


def entry_index(line: bytes) -> int:
    """Return the index of an entry line; 0 for any other line."""
    if not line.startswith(_ENTRY, PREFIX_BYTES):
        return 0
    return int(line[_INDEX_AT : line.index(b",", _INDEX_AT)])


def entry_term(line: bytes) -> int:
    start = line.index(b'"term":', _INDEX_AT) + 7
    return int(line[start : line.index(b",", start)])


def entry_commit(line: bytes) -> int:
    """Return the leader's commit index recorded in an entry line."""
    start = line.index(b'"commit":', _INDEX_AT) + 9
    return int(line[start : line.index(b",", start)])


def entry_format(line: bytes) -> int:
    """Return the format of an entry line. Format 1 has no `v` field."""
    kind = line.index(b'"kind":', _INDEX_AT)
    return int(line[kind - 2 : kind - 1]) if line.startswith(b'"v":', kind - 6) else 1


def format_after(last_format: int) -> int:
    """Return the format in which a log continues, until its members agree on a newer one."""
    return max(last_format, OLDEST_WRITTEN_FORMAT)


def is_membership(line: bytes) -> bool:
    """Return whether an entry line holds a replica set configuration."""
    return _is_of(line, b'"config"')


def is_noop(line: bytes) -> bool:
    return _is_of(line, b'"noop"')


def is_catalog(line: bytes) -> bool:
    """Return whether an entry line holds catalog changes."""
    return _is_of(line, b'"catalogue"')


def _is_of(line: bytes, kind: bytes) -> bool:
    # Only numeric fields precede `kind`, so the first match is the field itself.
    return line.startswith(kind, line.index(b'"kind":', _INDEX_AT) + 7)


def entry_previous(line: bytes) -> str:
    """Return the previous entry's hash as recorded in an entry line."""
    return line[-_PREVIOUS_BYTES + 12 : -2].decode("latin-1")


def durable_evidence(data: bytes) -> int:
    """Return the highest index that a valid line in `data` shows to be durable; 0 if none.

    Marker lines are matched anywhere, not only at line starts, because the preceding newline may be
    the corrupt byte. Text inside an entry cannot match, since no entry line ends like a marker.
    """
    evidence = 0
    for found in _LOCAL_SHAPE.finditer(data):
        if has_valid_checksum(found[0][:-1]):
            evidence = max(evidence, int(found[1]))
    header = data.partition(b"\n")[0]
    if header.startswith(_HEADER, PREFIX_BYTES) and has_valid_checksum(header):
        evidence = max(evidence, int(orjson.loads(header)["previousIndex"]))
    return evidence


class Scan(Struct):
    """A sequential scan that verifies the lines of the segments.

    Attributes:
        end: Position of the last valid entry.
        commit: The highest commit index recorded in valid lines.
        applied: The highest commit index in a marker line, up to which this member had applied.
        base: The manifest's position. The entries after it are collected in `lines`.
        lines: The collected lines, without newlines.
        room_bytes: No more lines are collected once their size reaches this.
        landmarks: Of all entries after `base`, the configurations and the first of each term.
        last_line: The last entry after `base`, or b"".
        bad: The path, 1-based line number, offset and reason of the first bad line, if any.
        passed_base: Whether one of the valid entries is the one at `base`.
    """

    end: Position
    base: Position
    commit: int = 0
    applied: int = 0
    lines: list[bytes] = field(default_factory=list)
    room_bytes: float = math.inf
    landmarks: list[bytes] = field(default_factory=list)
    last_line: bytes = b""
    bad: tuple[str, int, int, str] | None = None
    passed_base: bool = False

    def segment(self, path: str, segment: Segment, data: bytes) -> None:
        """Verify the lines after a segment's header, stopping at the first bad one."""
        lines = data.split(b"\n")
        offset = len(lines[0]) + 1
        complete = len(lines) - 1
        for number in range(1, complete):
            line = lines[number]
            reason = self._line(line, segment, offset)
            if reason:
                self.bad = (path, number + 1, offset, reason)
                segment.size = offset
                return
            offset += len(line) + 1
        segment.size = offset
        if lines[complete]:
            reason = "the last line is incomplete" if lines[complete].strip(b" ") else ONLY_PADDING
            self.bad = (path, complete + 1, offset, reason)

    def _line(self, line: bytes, segment: Segment, offset: int) -> str:
        if not has_valid_checksum(line):
            return "the line is damaged (checksum)"
        if line.startswith(_LOCAL, PREFIX_BYTES):
            self.applied = max(self.applied, orjson.loads(line)["local"]["commit"])
            self.commit = max(self.commit, self.applied)
            return ""
        index = entry_index(line)
        if index != self.end.index + 1:
            return f"expected entry {self.end.index + 1}, found {index or 'none'}"
        if entry_previous(line) != self.end.hash:
            return f"entry {index} does not continue the hash chain"
        before, self.end = self.end, Position(index, entry_term(line), line_hash(line))
        segment.mark(index, offset)
        self.passed_base |= self.end == self.base
        if index > self.base.index:
            self.commit = max(self.commit, entry_commit(line))
            if not self.last_line or before.term != self.end.term or is_membership(line):
                self.landmarks.append(line)
            self.last_line = line
            if self.room_bytes > 0:
                self.room_bytes -= len(line)
                self.lines.append(line)
        return ""


def check_torn_tail(scan: Scan, rest: list[bytes], known_durable: int) -> None:
    """Raise StorageDamagedError if the bad line is in the durable part of the log.

    Args:
        scan: A scan that found a bad line.
        rest: The remaining bytes of its segment, and the contents of all later segments.
        known_durable: The manifest's log index.
    """
    assert scan.bad is not None
    path, number, _, reason = scan.bad
    evidence = known_durable
    for data in rest:
        evidence = max(evidence, durable_evidence(data))
    if evidence > scan.end.index:
        raise StorageDamagedError(
            path, number, f"{reason}; the log is known to be durable up to entry {evidence}"
        )
