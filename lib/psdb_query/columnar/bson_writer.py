"""Encoding of columns as BSON, without building Python values.

Each level of nesting is written for all rows at once. An object or array is a list of byte ranges,
some from stored documents and some from the levels below it, which are then copied together.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from psdb_base.encoding import bson_codec
from psdb_base.encoding.exact_codec import NESTED_LEVEL_BYTES_MIN
from psdb_base.limits import NESTING_REPLY_MAX
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_query.columnar import column as tags
from psdb_query.columnar.bson_reader import BSON_ARRAY, BSON_OBJECT, BsonValues, Buffer, bson_types
from psdb_query.columnar.column import Column, ConcatHeap, Heap, ListHeap, Names
from psdb_query.columnar.fallback import UnsupportedError, count_kernel, require
from psdb_query.columnar.nested import ArrayHeap, ObjectHeap
from psdb_query.columnar.segments import Array, Ints, Mask, offsets_of, owners_of, ranges

BYTES_MAX: Final = 4 * 1024 * 1024
"""The most bytes that one step reads or writes."""
_NAMES_MAX: Final = 128
_NAME_BYTES_MAX: Final = 256
_ARRAY_LENGTH_MAX: Final = 10**5
"""The type, the index and the NUL of an array element then fit in eight bytes."""
_HEADER_SIZES: Final = [len(b"\x03%d\0" % position) for position in range(512)]
_size_at: Final = struct.Struct("<i").unpack_from
_ONLY_ID: Final = frozenset(("_id",))
_FIXED_WIDTH: Final = tags.NUMBERS | {tags.DATE}


def encode_documents(batch: Column) -> list[bytes]:
    """Return the BSON of each document.

    Raises UnsupportedError if that is too much, or if the documents are Python values anyway.
    """
    require(not isinstance(batch.heap, ListHeap))
    documents = encoded(batch)
    raw, starts = documents.buffer.raw, documents.offsets
    sizes = documents.buffer.int32[starts]
    require(sizes.sum(dtype=np.int64) <= BYTES_MAX)
    spans = zip(starts.tolist(), (starts + sizes).tolist(), strict=True)
    raws = [raw[start:end] for start, end in spans]
    if batch.depth_max > NESTING_REPLY_MAX:
        for at in np.flatnonzero(sizes > NESTED_LEVEL_BYTES_MIN * NESTING_REPLY_MAX).tolist():
            bson_codec.check_depth(raws[at], NESTING_REPLY_MAX)
    return raws


def encoded(column: Column, names: Names = None) -> BsonValues:
    """Encode the values of a column. Objects may lack the fields that are not in `names`."""
    count_kernel(len(column))
    types = bson_types(tags.widened(column.tags, column.data))
    parts: list[tuple[Ints, BsonValues]] = []
    for kinds in (tags.IN_HEAP, *({tag} for tag in sorted(tags.IN_DICTIONARY))):
        if column.kinds.isdisjoint(kinds):
            continue
        rows = np.flatnonzero(column.has(kinds))
        if kinds is tags.IN_HEAP:
            parts.append((rows, _nested(column.heap, column.data[rows], types[rows], names)))
        else:
            parts.append((rows, _from_dictionary(column.take(rows))))
    if len(parts) == 1 and len(parts[0][0]) == len(column):
        return parts[0][1]
    # The payload of any other type begins with its encoded value.
    every, payloads = np.arange(len(column)), column.data.astype("<i8", copy=False).tobytes()
    return _scattered(
        [(every, BsonValues(Buffer([payloads]), types, 8 * every)), *parts], len(every)
    )


def _scattered(parts: Sequence[tuple[Ints, BsonValues]], size: int) -> BsonValues:
    """Combine (rows, values) pairs; see `Column.scatter`."""
    if len(parts) == 1:
        return parts[0][1]
    buffer = Buffer([values.buffer.raw for _, values in parts])
    require(len(buffer.raw) <= 2 * BYTES_MAX)
    types, offsets = np.zeros(size, np.uint8), np.zeros(size, np.int64)
    for (rows, values), start in zip(parts, buffer.starts.tolist(), strict=True):
        types[rows], offsets[rows] = values.types, values.offsets + start
    return BsonValues(buffer, types, offsets)


def _from_dictionary(column: Column) -> BsonValues:
    """Encode a column of one of the types `IN_DICTIONARY`."""
    (tag,) = column.kinds
    used, codes = np.unique(column.data, return_inverse=True)
    texts = list(map(column.strings.__getitem__, used.tolist()))
    require(sum(map(len, texts)) <= BYTES_MAX)
    if tag == tags.STRING:
        return _strings(texts).take(codes)
    buffer = Buffer([bytes.fromhex("".join(texts))])
    starts = offsets_of(np.fromiter(map(len, texts), np.int64))[codes] // 2
    if tag == tags.OTHER:
        return BsonValues(buffer, buffer.bytes[starts], starts + 1)
    return BsonValues(buffer, bson_types(column.tags), starts)


def _strings(texts: list[str]) -> BsonValues:
    try:
        encoded = list(map(str.encode, texts))
    except UnicodeError:
        raise UnsupportedError from None
    sizes = np.fromiter(map(len, encoded), np.int64) + 1
    starts = offsets_of(sizes + 4)[:-1]
    raw = bytearray(b"size%b\0" % b"\0size".join(encoded))
    np.ndarray(len(raw) - 3, "<i4", raw, strides=(1,))[starts] = sizes
    return BsonValues(Buffer([raw]), bson_types(np.full(len(texts), tags.STRING)), starts)


def _nested(heap: Heap, slots: Ints, types: Array, names: Names) -> BsonValues:
    """Encode objects and arrays, and each of them only once."""
    if not heap.is_stored and (slots[1:] <= slots[:-1]).any():
        slots, first, repeats = np.unique(slots, return_index=True, return_inverse=True)
        return _nested(heap, slots, types[first], names).take(repeats)
    match heap:
        case ObjectHeap():
            return _objects(heap, slots, names)
        case ArrayHeap():
            return _arrays(*Column.uniform(tags.ARRAY, slots, heap=heap).elements())
        case ConcatHeap():
            parts: list[tuple[Ints, BsonValues]] = []
            for rows, part, own in heap.split(slots):
                parts.append((rows, _nested(part, own, types[rows], names)))
                require(sum(len(values.buffer.raw) for _, values in parts) <= 2 * BYTES_MAX)
            return _scattered(parts, len(slots))
        case _ if not (heap.is_stored or heap.is_encoded):
            return _python_values(heap.values(slots), types)
    return heap.located(slots, BYTES_MAX)


def _python_values(values: list[object], types: Array) -> BsonValues:
    """Encode objects and arrays as the elements of a few arrays, and find them by their sizes."""
    raws: list[bytes] = []
    offsets: list[int] = []
    total, count = 0, 1
    while part := values[len(offsets) : len(offsets) + count]:
        raws.append(raw := bson_codec.encode({"": part}))
        at = len(b"size\x04\0size")
        for header_size in _HEADER_SIZES[: len(part)]:
            at += header_size
            offsets.append(total + at)
            at += _size_at(raw, at)[0]
        total += len(raw)
        require(total <= BYTES_MAX)
        count = min(8 * count, len(_HEADER_SIZES), 1 + LARGE_BYTES * len(part) // len(raw))
    return BsonValues(Buffer(raws), types, np.array(offsets, np.int64))


def _arrays(lengths: Ints, elements: Column) -> BsonValues:
    containers = Containers(len(lengths))
    if len(elements):
        require(tags.MISSING not in elements.kinds and lengths.max() <= _ARRAY_LENGTH_MAX)
        positions = ranges(np.zeros_like(lengths), lengths)
        keys = [b"\0%d" % position for position in range(lengths.max())]
        headers = np.array(keys, "S8").view("<u8")[positions]
        header_sizes = np.fromiter(map(len, keys), np.int64)[positions] + 1
        if elements.kinds <= _FIXED_WIDTH:
            buffer, offsets = _packed(headers, header_sizes, elements)
            edges = offsets[offsets_of(lengths)]
            containers.add(np.arange(len(lengths)), buffer, edges[:-1], edges[1:])
        else:
            values = encoded(elements)
            containers.add_elements(
                owners_of(lengths), headers | values.types, header_sizes, values
            )
    return containers.finish(BSON_ARRAY)


def _packed(headers: Array, header_sizes: Ints, values: Column) -> tuple[Buffer, Ints]:
    """Write numbers and dates as consecutive elements, and return their offsets too."""
    kinds = tags.widened(values.tags, values.data)
    is_wide = kinds != tags.INT
    offsets = offsets_of(header_sizes + np.where(is_wide, 8, 4))
    require(offsets[-1] <= BYTES_MAX)
    buffer = Buffer([bytes(offsets[-1])], is_writable=True)
    # The excess of a header is overwritten, as NumPy assigns in index order.
    buffer.words[offsets[:-1]] = headers | bson_types(kinds)
    starts = offsets[:-1] + header_sizes
    buffer.int32[starts] = values.data.astype(np.int32)
    buffer.words[starts[is_wide]] = values.data[is_wide].view(np.uint64)
    return buffer, offsets


def _objects(heap: ObjectHeap, slots: Ints, names: Names) -> BsonValues:
    """Follow the steps of `ObjectHeap.values`."""
    kept = heap.kept_among(names)
    wanted = [name for name in heap.fields if names is None or name in names]
    require(len(wanted) + len(kept or ()) <= _NAMES_MAX)
    fields = {name: encoded(heap.fields[name].take(slots)) for name in wanted}
    base = heap.base.take(slots)
    if kept == _ONLY_ID and "_id" not in fields:  # its position is known, so no record is opened
        fields, kept = {"_id": encoded(base.field("_id")), **fields}, frozenset()
    if not fields and base.kinds == {tags.OBJECT} and isinstance(base.heap, ObjectHeap):
        return encoded(base, kept)  # this function writes no other fields
    containers = Containers(len(slots))
    unplaced = {name: np.ones(len(slots), bool) for name in fields}
    if tags.OBJECT in base.kinds and (kept is None or kept):
        require(not isinstance(base.heap, ListHeap))
        objects = encoded(base.blank(base.tags != tags.OBJECT, tags.MISSING), kept)
        _add_kept(containers, objects, kept, fields, unplaced)
    for name, values in fields.items():
        containers.add_field(np.flatnonzero(unplaced[name]), name, values)
    return containers.finish(BSON_OBJECT)


def _add_kept(
    containers: Containers,
    objects: BsonValues,
    kept: Names,
    fields: dict[str, BsonValues],
    unplaced: dict[str, Mask],
) -> None:
    """Add the kept fields of the original objects, with the values of `fields` in their place."""
    searched = list(fields) if kept is None else sorted(kept)
    unseen = len(searched) * np.count_nonzero(objects.types)
    for step in objects.walk(BSON_OBJECT):
        count_kernel(len(searched) * len(step.rows))
        is_copied = np.full(len(step.rows), kept is None)
        for name in searched:
            if len(at := step.named(name.encode(), objects.buffer)):
                unseen -= len(at)
                is_copied[at] = name not in fields
                if name in fields:
                    containers.add_field(step.rows[at], name, fields[name])
                    unplaced[name][step.rows[at]] = False
        rows = slice(None) if is_copied.all() else is_copied
        containers.add(step.rows[rows], objects.buffer, step.starts[rows], step.ends[rows])
        if kept is not None and not unseen:
            return


class Containers:
    """Collects the elements of a number of objects or arrays, in order, as byte ranges."""

    def __init__(self, count: int) -> None:
        self._count = count
        # The sources are concatenated. The first has the size of each container, and then a zero.
        self._sources: list[bytes] = [b""]
        self._size = 4 * (count + 1)
        self._known: dict[Buffer, int] = {}
        self._ranges: list[tuple[Ints, Ints, Ints]] = []

    def _append(self, source: bytes) -> int:
        self._sources.append(source)
        self._size += len(source)
        require(self._size <= 4 * BYTES_MAX)
        return self._size - len(source)

    def _start_of(self, buffer: Buffer) -> int:
        if buffer not in self._known:
            self._known[buffer] = self._append(buffer.raw)
        return self._known[buffer]

    def add(self, owners: Ints, buffer: Buffer, starts: Ints, ends: Ints) -> None:
        """Add complete elements to the containers `owners`."""
        if not len(owners):
            return
        shift = self._start_of(buffer)
        starts, ends = starts + shift, ends + shift
        if self._ranges and np.array_equal(self._ranges[-1][2], starts):
            if np.array_equal(self._ranges[-1][0], owners):  # consecutive fields, as is usual
                starts = self._ranges.pop()[1]
        self._ranges.append((owners, starts, ends))

    def add_field(self, owners: Ints, name: str, values: BsonValues) -> None:
        """Add a field to those of the objects `owners` for which `values` has one."""
        owners = owners[values.types[owners] != 0]
        header = b"\0%b\0" % name.encode()
        require(len(header) <= _NAME_BYTES_MAX)
        if len(owners):
            values = values.take(owners)
            headers = np.tile(np.frombuffer(header, np.uint8), (len(owners), 1))
            headers[:, 0] = values.types
            self.add_elements(owners, headers, len(header), values)

    def add_elements(
        self, owners: Ints, headers: Array, header_sizes: Ints | int, values: BsonValues
    ) -> None:
        """Add elements. Each row of `headers` begins with the type and the name of one."""
        starts, ends = np.empty((2, len(owners), 2), np.int64)
        starts[:, 0] = self._append(headers.tobytes()) + headers.strides[0] * np.arange(len(owners))
        ends[:, 0] = starts[:, 0] + header_sizes
        shift = self._start_of(values.buffer)
        starts[:, 1] = values.offsets + shift
        ends[:, 1] = values.buffer.value_ends(values.types, values.offsets) + shift
        self._ranges.append((np.repeat(owners, 2), starts.ravel(), ends.ravel()))

    def finish(self, bson_type: int) -> BsonValues:
        """Copy the ranges, with each container's size before them and its NUL after them."""
        every, zero = np.arange(self._count), np.full(self._count, 4 * self._count)
        parts = (every, 4 * every, 4 * every + 4), *self._ranges, (every, zero, zero + 1)
        owners, starts, ends = map(np.concatenate, zip(*parts, strict=True))
        sizes = np.bincount(owners, ends - starts, self._count).astype(np.int64)
        require(sizes.sum() <= BYTES_MAX)
        self._sources[0] = sizes.astype("<i4").tobytes() + bytes(4)
        order = np.argsort(owners, kind="stable")
        raw = Buffer(self._sources).copied(starts[order], (ends - starts)[order])
        types = np.full(self._count, bson_type, np.uint8)
        return BsonValues(Buffer([raw]), types, offsets_of(sizes)[:-1])
