"""The calls of `api/files.js`. A failure has the message and the fields that Node gives it."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from psdb.shell.errors import NamedError


@contextmanager
def _reporting(syscall: str, path: str) -> Iterator[Path]:
    try:
        if not path:  # `Path` would take it for the current directory
            raise OSError(errno.ENOENT, os.strerror(errno.ENOENT))
        yield Path(path)
    except OSError as error:
        number = error.errno or errno.EIO
        code = errno.errorcode[number]
        message = f"{code}: {os.strerror(number).lower()}, {syscall} '{path}'"
        raise NamedError(
            "Error", message, errno=-number, code=code, syscall=syscall, path=path
        ) from None


def _read_file(path: str) -> bytes:
    with _reporting("open", path) as file:
        return file.read_bytes()


def _write_file(path: str, data: bytes, mode: str) -> None:
    with _reporting("open", path) as file, file.open(mode) as stream:
        stream.write(data)


def _list_directory(path: str) -> list[str]:
    with _reporting("scandir", path) as directory:
        return sorted(entry.name for entry in directory.iterdir())


def _make_directory(path: str, is_recursive: bool) -> str | None:
    """A recursive call returns the first directory that it has created."""
    with _reporting("mkdir", path) as directory:
        missing = [one for one in (directory, *directory.parents) if not one.exists()]
        directory.mkdir(parents=is_recursive, exist_ok=is_recursive)
        return str(missing[-1]) if missing and is_recursive else None


def _file_status(path: str) -> tuple[float, bool, bool]:
    with _reporting("stat", path) as file:
        status = file.stat()
    return float(status.st_size), stat.S_ISREG(status.st_mode), stat.S_ISDIR(status.st_mode)


CALLS: Final[dict[str, Callable[..., Any]]] = {
    "file_exists": os.path.exists,
    "file_status": _file_status,
    "list_directory": _list_directory,
    "make_directory": _make_directory,
    "read_file": _read_file,
    "write_file": _write_file,
}
