"""Reader of workbooks (.xlsx, .xls and .ods), which runs `worker` in a child process."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO, Final

from psdb.transfer.errors import Problem, TransferError
from psdb.transfer.options import ReadOptions
from psdb.transfer.sources import ZIP_SIGNATURE, first_bytes
from psdb.transfer.spool import Spool
from psdb.transfer.tables.table import Table
from psdb_base import optional

MEMORY_BYTES: Final = 2 * 2**30
_XLS_SIGNATURE: Final = b"\xd0\xcf\x11\xe0"


def is_workbook(file: BinaryIO) -> bool:
    return first_bytes(file).startswith((ZIP_SIGNATURE, _XLS_SIGNATURE))


@contextmanager
def open_workbook(file: BinaryIO, options: ReadOptions) -> Iterator[Table]:
    """Load the sheet that the options name, or else the only one that holds a table."""
    if notice := optional.absence("python_calamine"):
        raise TransferError(notice)
    command = [sys.executable, "-P", "-m", f"{__package__}.worker", str(MEMORY_BYTES)]
    names = ("sheet", "skip_lines", "parse_grace", "keep_cells")
    command.append(json.dumps({name: getattr(options, name) for name in names}))
    with Spool[Any]() as spool:
        done = subprocess.run(  # noqa: S603
            command, stdin=file, stdout=spool.file, stderr=subprocess.PIPE, check=False
        )
        if done.returncode:
            lines = done.stderr.decode(errors="replace").splitlines()
            *_, cause = "killed", *(line for line in lines if not line.startswith("note:"))
            raise TransferError(
                f"the workbook cannot be loaded within {MEMORY_BYTES // 2**20:,} MiB of memory "
                f"({cause}); delete stray cells, or save the sheet as CSV"
            )
        rows = iter(spool)
        if type(head := next(rows)) is str:
            raise TransferError(head)
        description, warnings, record = head
        yield Table(rows, description, None, [Problem(*one) for one in warnings], record)
