"""Column extraction from BSON, without decoding documents.

The documents of a batch are concatenated. A vector holds one offset for each of them, and every
step advances all offsets by one element, so the number of NumPy calls depends on the number of
fields and not on the number of documents. Consecutive elements of a fixed size that have the same
names and types in all documents, as is usual, are verified together.

The input must be valid BSON. Unless it is plain (see `bson_codec.is_plain`), it may have duplicate
field names and arbitrary array keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, Final

from msgspec import Struct

from psdb_base.numpy_import import bitwise_count, np
from psdb_query.columnar import column as tags
from psdb_query.columnar.column import Column, dictionary_encode
from psdb_query.columnar.fallback import require
from psdb_query.columnar.segments import (
    Array,
    Ints,
    Mask,
    factorize,
    is_uniform,
    offsets_of,
    owners_of,
)

BSON_OBJECT: Final = 0x03
BSON_ARRAY: Final = 0x04
_BSON_REGEX: Final = 0x0B

_TYPES: Final = {
    # BSON type: (tag, fixed size, whether the value starts with a size to add)
    0x00: (tags.MISSING, 0, False),
    0x01: (tags.DOUBLE, 8, False),
    0x02: (tags.STRING, 4, True),
    0x03: (tags.OBJECT, 0, True),
    0x04: (tags.ARRAY, 0, True),
    0x05: (tags.OTHER, 5, True),  # binary data
    0x06: (tags.OTHER, 0, False),  # undefined
    0x07: (tags.OBJECT_ID, 12, False),
    0x08: (tags.BOOL, 1, False),
    0x09: (tags.DATE, 8, False),
    0x0A: (tags.NULL, 0, False),
    0x0B: (tags.OTHER, 0, False),  # regular expression: two C strings
    0x0C: (tags.OTHER, 16, True),  # DBPointer
    0x0D: (tags.OTHER, 4, True),  # JavaScript
    0x0E: (tags.OTHER, 4, True),  # symbol
    0x0F: (tags.OTHER, 0, True),  # JavaScript with scope
    0x10: (tags.INT, 4, False),
    0x11: (tags.OTHER, 8, False),  # timestamp
    0x12: (tags.LONG, 8, False),
    0x13: (tags.OTHER, 16, False),  # decimal
}
_BY_TYPE: Final = [_TYPES.get(code, (tags.OTHER, 0, False)) for code in range(256)]
_TAG, _FIXED_SIZE, _IS_SIZED = (np.array(part, np.int64) for part in zip(*_BY_TYPE, strict=True))
_TYPE_OF_TAG: Final = np.zeros(tags.OTHER + 1, np.uint8)
_TYPE_OF_TAG[_TAG[_TAG != tags.OTHER]] = np.flatnonzero(_TAG != tags.OTHER)

_STEPS_MAX: Final = 512
"""The most elements in one object or array. Decoding is faster than that many NumPy steps."""
_NAME_WORDS_MAX: Final = 32
_LOW_BITS: Final = np.uint64(0x0101010101010101)
_HIGH_BITS: Final = np.uint64(0x8080808080808080)
_BYTE_MASKS: Final = np.array([(1 << 8 * count) - 1 for count in range(9)], np.uint64)
_SHORT_STRING_BYTES: Final = 24
"""Strings up to this length are deduplicated as integers before any of them is decoded."""
_NO_HEADS: Final = np.zeros(0, np.uint64)
_NO_ROWS: Final = np.zeros(0, np.int64)
_BLOCK_BYTES: Final = 64
_FOLDED_ROWS: Final = 32
_RUN_BYTES_MAX: Final = 512
_PADDING: Final = bytes(_RUN_BYTES_MAX + _BLOCK_BYTES)


def bson_types(type_tags: Array) -> Array:
    """Return the BSON type of each tag, or 0 for `OTHER`."""
    types: Array = _TYPE_OF_TAG[type_tags]
    return types


class Buffer:
    """Concatenated documents, with views that read an integer at any byte offset."""

    def __init__(
        self, raws: Sequence[Any], *, is_writable: bool = False, is_plain: bool = True
    ) -> None:
        self.is_plain = is_plain
        self.raw: Any = (bytearray() if is_writable else b"").join([*raws, _PADDING])
        self.starts = offsets_of(np.fromiter(map(len, raws), np.int64))[:-1]
        self.bytes = np.frombuffer(self.raw, np.uint8)
        self.int32 = np.ndarray(len(self.raw) - 3, "<i4", self.raw, strides=(1,))
        self.words = np.ndarray(len(self.raw) - 7, "<u8", self.raw, strides=(1,))

    def copied(self, starts: Ints, lengths: Ints) -> Array:
        """Concatenate byte ranges.

        They are copied in blocks of a fixed size, which takes a fifth of the time of indexing each
        byte. The excess of a range's last block is overwritten, as NumPy assigns in index order.
        """
        offsets = offsets_of(lengths)
        output = np.empty(offsets[-1] + _BLOCK_BYTES, np.uint8)
        if lengths.max(initial=0) <= _BLOCK_BYTES:
            targets, sources = offsets[:-1], starts
        else:
            counts = (lengths + (_BLOCK_BYTES - 1)) // _BLOCK_BYTES
            owners = owners_of(counts)
            within = (np.arange(len(owners)) - offsets_of(counts)[owners]) * _BLOCK_BYTES
            targets, sources = offsets[owners] + within, starts[owners] + within
        _blocks(output)[targets] = _blocks(self.bytes)[sources]
        return output[:-_BLOCK_BYTES]

    def string_ends(self, starts: Ints) -> Ints:
        """Return the offset after the NUL that ends each C string."""
        ends = starts + (lengths := _leading_nonzero_bytes(self.words[starts]))
        unfinished = np.flatnonzero(lengths == 8)
        for _ in range(_NAME_WORDS_MAX):
            if not len(unfinished):
                return ends + 1  # type: ignore[no-any-return]
            lengths = _leading_nonzero_bytes(self.words[ends[unfinished]])
            ends[unfinished] += lengths
            unfinished = unfinished[lengths == 8]
        ends[unfinished] = [self.raw.index(0, at) for at in ends[unfinished].tolist()]
        return ends + 1  # type: ignore[no-any-return]

    def common_run(self, starts: Ints, types: Array) -> list[tuple[bytes, int]]:
        """Return the first elements whose headers are equal at all offsets, each with its end.

        A header is a type and a name. The ends count from `starts`. A value that starts with its
        size is the last, and its end lacks that size.
        """
        if not is_uniform(types):
            return []
        samples = int(starts[0]), int(starts[-1])
        first, last = [bytes(self.raw[at : at + _RUN_BYTES_MAX]) for at in samples]
        run, end = [], 0
        while end < len(first) and first[end] not in (0, _BSON_REGEX):
            _, fixed_size, is_sized = _BY_TYPE[first[end]]
            header = first[end : first.find(0, end) + 1]
            if not header or not last.startswith(header, end):
                break
            end += len(header) + fixed_size
            run.append((header, end))
            if is_sized:
                break
        if not run or (len(run) == 1 and len(run[0][0]) <= 9):  # one word has that name
            return []
        words = _blocks(self.bytes, -(-end // 8) * 8)[starts].view("<u8").reshape(len(starts), -1)
        varying = _varying_bits(words)
        start = 0
        for position, (header, end) in enumerate(run):
            if not varying.startswith(bytes(len(header)), start):
                return run[:position]
            start = end
        return run

    def value_ends(self, types: Array, starts: Ints) -> Ints:
        """Return the offset after each value."""
        first = int(types[0])
        if first != _BSON_REGEX and is_uniform(types):
            _, fixed_size, is_sized = _BY_TYPE[first]
            ends: Ints = starts + fixed_size
            return ends + self.int32[starts] if is_sized else ends
        ends = starts + _FIXED_SIZE[types] + _IS_SIZED[types] * self.int32[starts]
        if len(regexes := np.flatnonzero(types == _BSON_REGEX)):
            ends[regexes] = self.string_ends(self.string_ends(starts[regexes]))
        return ends  # type: ignore[no-any-return]


def _blocks(data: Array, size: int = _BLOCK_BYTES) -> Array:
    """Return a view with the block that begins at each byte offset."""
    return np.ndarray(len(data) - size + 1, f"V{size}", data, strides=(1,))


def _varying_bits(words: Array) -> bytes:
    """Return the bits in which some row of a matrix differs from the next."""
    width, flat = words.shape[1], words.ravel()
    # A reduction has a fixed cost for each row, so many rows are first treated as one.
    bits = np.zeros(-(-len(words) // _FOLDED_ROWS) * _FOLDED_ROWS * width, words.dtype)
    np.bitwise_xor(flat[width:], flat[:-width], out=bits[: len(flat) - width])
    folded = np.bitwise_or.reduce(bits.reshape(-1, _FOLDED_ROWS * width))
    return bytes(np.bitwise_or.reduce(folded.reshape(-1, width)).tobytes())


def _common_string(words: Array) -> bytes | None:
    """Return the C string, with its NUL, that all words begin with, if there is one."""
    first = int(words[0]).to_bytes(8, "little")
    size = first.find(0) + 1
    is_common = size and not np.count_nonzero((words ^ words[0]) & _BYTE_MASKS[size])
    return first[:size] if is_common else None


def _leading_nonzero_bytes(words: Array) -> Array:
    """Return the number of bytes, up to 8, before the first NUL of each little-endian word."""
    nuls = (words - _LOW_BITS) & ~words & _HIGH_BITS  # the lowest bit set marks the first NUL
    lengths: Array = bitwise_count(~nuls & (nuls - np.uint64(1))) >> 3
    return lengths


class Step(Struct, frozen=True):
    """The element at one position of every container that has that many elements.

    Attributes:
        rows: The containers.
        types: The BSON type of each element.
        heads: The first eight bytes at each element's name, in objects.
        name: The name, with its NUL, if all elements are known to have the same one.
        starts, values, ends: The offsets of the element, of its value, and after it.
    """

    rows: Ints
    types: Array
    heads: Array
    name: bytes | None
    starts: Ints
    values: Ints
    ends: Ints

    def named(self, name: bytes, buffer: Buffer) -> Ints:
        """Return the positions in this step of the elements with a name."""
        name += b"\0"
        if self.name is not None:
            return np.arange(len(self.rows)) if self.name == name else _NO_ROWS
        head = name[:8]
        found: Ints = np.flatnonzero(
            (self.heads & _BYTE_MASKS[len(head)]) == int.from_bytes(head, "little")
        )
        for at in range(8, len(name), 8):
            piece = name[at : at + 8]
            words = buffer.words[self.starts[found] + (at + 1)] & _BYTE_MASKS[len(piece)]
            found = found[words == int.from_bytes(piece, "little")]
        return found


def _steps_of(
    run: list[tuple[bytes, int]], rows: Ints, first: Ints, buffer: Buffer
) -> Iterator[Step]:
    starts = first
    for header, end in run:
        types, ends = np.frombuffer(header[:1] * len(rows), np.uint8), first + end
        values = starts + len(header)
        if _BY_TYPE[header[0]][2]:
            ends += buffer.int32[values]
        yield Step(rows, types, _NO_HEADS, header[1:], starts, values, ends)
        starts = ends


class BsonValues:
    """The positions of a sequence of encoded values. Type 0 marks a missing value."""

    def __init__(self, buffer: Buffer, types: Array, offsets: Ints) -> None:
        self.buffer = buffer
        self.types = types
        self.offsets = offsets
        self._fields: dict[str, BsonValues] = {}
        self._walks: dict[int, list[Step]] = {BSON_ARRAY: [], BSON_OBJECT: []}

    @staticmethod
    def of_documents(
        raws: list[bytes], *, is_writable: bool = False, is_plain: bool = True
    ) -> BsonValues:
        buffer = Buffer(raws, is_writable=is_writable, is_plain=is_plain)
        return BsonValues(buffer, np.full(len(raws), BSON_OBJECT, np.uint8), buffer.starts)

    def __len__(self) -> int:
        return len(self.types)

    def take(self, rows: Ints) -> BsonValues:
        return BsonValues(self.buffer, self.types[rows], self.offsets[rows])

    def _missing(self, size: int) -> BsonValues:
        return BsonValues(self.buffer, np.zeros(size, np.uint8), np.zeros(size, np.int64))

    def walk(self, container: int) -> Iterator[Step]:
        """Step through all objects or all arrays. Steps are computed on demand, and only once."""
        buffer, steps = self.buffer, self._walks[container]
        yield from steps
        while True:
            if steps:
                rows, starts = steps[-1].rows, steps[-1].ends
            else:
                rows = np.flatnonzero(self.types == container)
                starts = self.offsets[rows] + 4
            types = buffer.bytes[starts]
            if 0 in types.tobytes():  # faster than a NumPy reduction
                more = np.flatnonzero(types)
                rows, starts, types = rows[more], starts[more], types[more]
            if not len(rows):
                return
            require(len(steps) < _STEPS_MAX)
            if run := buffer.common_run(starts, types):
                steps += (added := list(_steps_of(run, rows, starts, buffer)))
                yield from added
                continue
            if container == BSON_ARRAY and buffer.is_plain:
                heads = _NO_HEADS
                name: bytes | None = b"%d\0" % len(steps)
            else:
                heads = buffer.words[starts + 1]
                name = _common_string(heads)
            values = buffer.string_ends(starts + 1) if name is None else starts + (1 + len(name))
            ends = buffer.value_ends(types, values)
            steps.append(Step(rows, types, heads, name, starts, values, ends))
            yield steps[-1]

    def field(self, name: str) -> BsonValues:
        """Locate a field of each value; see `Column.field`."""
        if name not in self._fields:
            found, encoded = self._missing(len(self)), name.encode()
            remaining = np.count_nonzero(self.types == BSON_OBJECT)
            for step in self.walk(BSON_OBJECT):
                if not len(at := step.named(encoded, self.buffer)):
                    continue
                if not self.buffer.is_plain:  # the first occurrence of a name counts
                    at = at[found.types[step.rows[at]] == 0]
                rows = step.rows[at]
                found.types[rows], found.offsets[rows] = step.types[at], step.values[at]
                remaining -= len(at)
                if not remaining:
                    break
            self._fields[name] = found
        return self._fields[name]

    def elements(self) -> tuple[Ints, BsonValues]:
        """Locate the elements of each value; see `Column.elements`."""
        return self._elements

    @cached_property
    def _elements(self) -> tuple[Ints, BsonValues]:
        steps = list(self.walk(BSON_ARRAY))
        if not steps:
            return np.zeros(len(self), np.int64), self._missing(0)
        rows = np.concatenate([step.rows for step in steps])
        lengths = np.bincount(rows, minlength=len(self))
        at = offsets_of(lengths)[rows] + owners_of(np.array([len(step.rows) for step in steps]))
        found = self._missing(len(rows))
        found.types[at] = np.concatenate([step.types for step in steps])
        found.offsets[at] = np.concatenate([step.values for step in steps])
        return lengths, found

    def scalars(self) -> Column:
        """Read the values. The result has no heap, so nested values have only their tags."""
        strings: list[str] = []
        data = np.zeros(len(self), np.int64)
        column = Column(_TAG[self.types].astype(np.uint8), data, strings)
        for tag in column.kinds - tags.NULLISH - tags.IN_HEAP:
            rows: slice | Mask = slice(None) if len(column.kinds) == 1 else column.tags == tag
            offsets = self.offsets[rows]
            if tag in tags.IN_DICTIONARY:
                if tag == tags.OTHER:
                    codes, texts = _read_rare(self.buffer, self.types[rows], offsets)
                else:
                    read = _read_strings if tag == tags.STRING else _read_object_ids
                    codes, texts = read(self.buffer, offsets)
                data[rows] = codes + len(strings)
                strings += texts
            elif tag == tags.INT:
                data[rows] = self.buffer.int32[offsets]
            elif tag == tags.BOOL:
                data[rows] = self.buffer.bytes[offsets]
            else:
                data[rows] = self.buffer.words[offsets].view(np.int64)
        return column


def _read_strings(buffer: Buffer, offsets: Ints) -> tuple[Ints, list[str]]:
    return read_texts(buffer, offsets + 4, buffer.int32[offsets].astype(np.int64) - 1)


def read_texts(buffer: Buffer, starts: Ints, lengths: Ints) -> tuple[Ints, list[str]]:
    """Return the dictionary code of each text, and the dictionary."""
    if lengths.max() <= _SHORT_STRING_BYTES:
        codes, first = _deduplicate(buffer, starts, lengths)
        return codes, _decode(buffer, starts[first], lengths[first])
    if lengths.all():
        return dictionary_encode(_decode(buffer, starts, lengths))
    codes, rows = np.zeros(len(starts), np.int64), np.flatnonzero(lengths)
    others, texts = dictionary_encode(_decode(buffer, starts[rows], lengths[rows]))
    codes[rows] = others + 1
    return codes, ["", *texts]


def _read_rare(buffer: Buffer, types: Array, offsets: Ints) -> tuple[Ints, list[str]]:
    spans = zip(
        types.tolist(), offsets.tolist(), buffer.value_ends(types, offsets).tolist(), strict=True
    )
    return dictionary_encode(
        [f"{code:02x}{buffer.raw[start:end].hex()}" for code, start, end in spans]
    )


def _read_object_ids(buffer: Buffer, offsets: Ints) -> tuple[Ints, list[str]]:
    codes, first = _deduplicate(buffer, offsets, np.full(len(offsets), 12))
    distinct = buffer.copied(offsets[first], np.full(len(first), 12))
    return codes, distinct.tobytes().hex(" ", 12).split()


def _deduplicate(buffer: Buffer, starts: Ints, lengths: Ints) -> tuple[Ints, Ints]:
    """Group equal short byte strings; see `factorize`."""
    words = [
        (buffer.words[starts + at] & _BYTE_MASKS[np.maximum(np.minimum(lengths - at, 8), 0)]).view(
            np.int64
        )
        for at in range(0, int(lengths.max()), 8)
    ]
    return factorize([lengths, *words], len(starts))


def _decode(buffer: Buffer, starts: Ints, lengths: Ints) -> list[str]:
    raw, spans = buffer.raw, zip(starts.tolist(), (starts + lengths).tolist(), strict=True)
    return [raw[start:end].decode() for start, end in spans]
