"""Reader of workbooks (.xlsx, .xls and .ods), which runs `worker` in a child process."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO, Final

from psdb.tools.transfer.errors import Problem, TransferError
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.sources import ZIP_SIGNATURE, first_bytes
from psdb.tools.transfer.spool import Spool
from psdb.tools.transfer.tables.table import Row, Table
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
    command += [] if options.sheet is None else [options.sheet]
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
        head = next(rows)
        if "error" in head:
            raise TransferError(head["error"])
        skip, errors = options.skip_lines or 0, head["errors"]
        message = f"{len(errors)} cell(s) hold an error such as #DIV/0!, and have no value"
        formulas = [place for place in head["uncalculated"] if place[0] > skip]
        # In .xls, a missing result is an empty string, so only a merge, which would clear a value,
        # has reason to stop.
        if head["kind"] == "XLS" and not options.keep_cells:
            formulas = []
        yield Table(
            _without_formulas(
                (row for row in rows if row[0] > skip), formulas, options.parse_grace
            ),
            [f"{head['kind']} workbook", f"sheet {head['sheet']!r}"],
            warnings=[Problem(row, message) for row, _ in errors[:1]],
            export_record=head["record"],
        )


def _without_formulas(rows: Iterator[Row], places: list[list[int]], grace: str) -> Iterator[Row]:
    """Apply `--parseGrace` to the formulas without a result, which are read as 0 or blank."""
    if places and grace == "stop":
        raise TransferError(
            f"{len(places)} formula(s) have not been calculated; recalculate and save the workbook "
            "in a spreadsheet, or add --parseGrace skipField to omit them",
            places[0][0],
        )
    unknown = set() if grace == "autoCast" else set(map(tuple, places))
    lines = {line for line, _ in unknown}
    for line, cells in rows:
        if line not in lines:
            yield line, cells
        elif grace == "skipField":
            yield line, [None if (line, at) in unknown else cell for at, cell in enumerate(cells)]
