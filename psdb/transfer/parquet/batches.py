"""Opens a Parquet file, and reads it completely, in batches of a bounded decoded size.

The footer gives only encoded sizes, and a few bytes can encode a long text or list for any number
of rows. Arrow therefore decodes a few rows at a time, and a batch is gathered from those steps.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any, BinaryIO, Final

import pyarrow as pa
from pyarrow import parquet, types

from psdb.transfer.errors import TransferError
from psdb_base.limits import DOCUMENT_BYTES_MAX

_STEP_ROWS: Final = 32
_BATCH_ROWS: Final = 2000
_BATCH_BYTES: Final = 4 * 1024 * 1024
_DICTIONARY_ROWS: Final = 4096 * _STEP_ROWS
_ROW_BYTES_MAX: Final = 4 * DOCUMENT_BYTES_MAX
"""No row of this size fits in a document. Arrow may need more bytes for a value than BSON."""
_UNKNOWN_FEATURE: Final = re.compile(
    r"(?i)logical ?type|cannot be applied|not implemented|unknown encoding|unsupported|not fit in"
)
TOO_LARGE: Final = "a row is larger than a document (16 MB); split it, or omit its largest column"


@contextmanager
def explaining_errors() -> Iterator[None]:
    """Replace Arrow's errors, whose types do not distinguish their causes."""
    try:
        yield
    except (pa.ArrowException, OSError) as error:
        if isinstance(error, OSError) and error.errno is not None:
            raise
        cause = "".join(str(error).strip().splitlines()[:1])
        if "crypt" in cause:
            message = "is encrypted; write a copy without encryption"
        elif isinstance(error, NotImplementedError) or _UNKNOWN_FEATURE.search(cause):
            message = f"has a type or an encoding that pyarrow {pa.__version__} lacks ({cause}); "
            message += "write it again without that column, or with a basic type"
        else:
            message = f"cannot be read ({cause}); if it is not damaged or incomplete, write it "
            message += "again with another program"
        raise TransferError(f"the Parquet file {message}") from error


def open_file(file: BinaryIO, metadata: Any = None) -> Any:
    # In nanoseconds, Spark's timestamps would wrap around outside the years 1677 to 2262.
    return parquet.ParquetFile(
        file,
        metadata=metadata,
        buffer_size=64 * 1024,
        pre_buffer=False,
        coerce_int96_timestamp_unit="us",
        page_checksum_verification=True,
    )


def read_batches(
    file: BinaryIO, source: Any, names: list[str]
) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the number of rows in each batch, and the arrays of the named columns.

    `source` is the result of `open_file`.
    """
    schema = source.schema_arrow
    coded = [name for name in names if types.is_dictionary(schema.field(name).type)]
    plain = [name for name in names if name not in coded]
    # The iterators of one reader share their batch size.
    coded_source = open_file(file, source.metadata) if coded else None
    first_bytes = 0
    for index in range(source.num_row_groups):
        # The metadata of the group's columns is avoided: if it is encrypted, Arrow aborts.
        group = source.metadata.row_group(index)
        encoded_bytes = group.total_byte_size // max(group.num_rows, 1)
        if encoded_bytes > _ROW_BYTES_MAX and len(names) == len(schema):
            raise TransferError(TOO_LARGE)
        if not first_bytes:
            first_bytes = sum(row.nbytes for row in islice(_steps(source, index, plain, 1), 1))
        # Steps are shorter if the rows are known to be large. They must divide `_DICTIONARY_ROWS`.
        fitting = _BATCH_BYTES // max(encoded_bytes, first_bytes, 1)
        rows = min(_STEP_ROWS, 1 << fitting.bit_length())
        streams = [_steps(source, index, plain, rows)] if plain or not coded else []
        streams += [_decoded_steps(coded_source, index, coded, rows)] if coded else []
        count = 0
        for steps in _gathered(zip(*streams, strict=False)):
            batches = [pa.concat_batches(stream) for stream in zip(*steps, strict=True)]
            count += len(batches[0])
            yield (
                len(batches[0]),
                {
                    name: batch.column(name)
                    for batch, own in zip(batches, [plain, coded][not plain :], strict=False)
                    for name in own
                },
            )
        if count != group.num_rows:  # Arrow takes an empty page for the end of its column
            raise TransferError(
                f"pyarrow {pa.__version__} reads {count:,} of the {group.num_rows:,} rows of a row "
                "group, as when a page is empty; write the file again with another program"
            )


def _steps(source: Any, group: int, names: list[str], rows: int) -> Any:
    return source.iter_batches(rows, row_groups=[group], columns=names, use_threads=False)


def _decoded_steps(source: Any, group: int, names: list[str], rows: int) -> Iterator[Any]:
    """Arrow copies the dictionary of a categorical column for each read, so those are long."""
    for batch in _steps(source, group, names, _DICTIONARY_ROWS):
        columns = [batch.column(name) for name in names]
        for start in range(0, len(batch), rows):
            arrays = [column.slice(start, rows).dictionary_decode() for column in columns]
            yield pa.RecordBatch.from_arrays(arrays, names)


def _gathered(steps: Iterator[tuple[Any, ...]]) -> Iterator[list[tuple[Any, ...]]]:
    """Group steps into batches. A large step is divided into its rows."""
    batch: list[tuple[Any, ...]] = []
    rows = size = 0
    for step in steps:
        step_bytes = sum(part.get_total_buffer_size() for part in step)
        if step_bytes > _BATCH_BYTES:
            yield from [batch] if batch else ()
            batch, rows, size = [], 0, 0
            for at in range(len(step[0])):
                row = tuple(part.slice(at, 1) for part in step)
                if sum(part.nbytes for part in row) > _ROW_BYTES_MAX:
                    raise TransferError(TOO_LARGE)
                yield [row]
            continue
        batch.append(step)
        rows, size = rows + len(step[0]), size + step_bytes
        if rows >= _BATCH_ROWS or size > _BATCH_BYTES:
            yield batch
            batch, rows, size = [], 0, 0
    yield from [batch] if batch else ()
