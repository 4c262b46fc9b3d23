"""The destination of an export: stdout, or a file that is replaced atomically."""

from __future__ import annotations

import gzip
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO, cast


@contextmanager
def open_output(name: str | None) -> Iterator[BinaryIO]:
    """Open stdout if there is no name. A name that ends in `.gz` selects compression."""
    if not name:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    with ExitStack() as stack:
        out = stack.enter_context(_replace_on_success(Path(name)))
        if name.lower().endswith(".gz"):
            out = cast(BinaryIO, stack.enter_context(gzip.GzipFile("", "wb", 6, out)))
        yield out


@contextmanager
def _replace_on_success(path: Path) -> Iterator[BinaryIO]:
    """Write to a temporary file and rename it, so that a failure leaves an existing file intact."""
    # /dev/stdout may resolve to a regular file, which the shell holds open.
    is_descriptor = str(path).startswith(("/dev/std", "/dev/fd/", "/proc/"))
    if is_descriptor or (path.exists() and not path.is_file()):
        with path.open("ab") as out:
            yield out
        return
    target = path.resolve()
    target.parent.mkdir(parents=True, exist_ok=True)
    if target.exists():
        target.open("ab").close()  # a rename would bypass the file's write protection
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".psdb-export-") as directory:
        temporary = Path(directory, target.name)
        with temporary.open("wb") as out:
            yield out
        if target.exists():
            temporary.chmod(stat.S_IMODE(target.stat().st_mode))
        temporary.replace(target)
