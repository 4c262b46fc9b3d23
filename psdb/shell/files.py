"""The calls of `fs` and `require`. A failure has the message and the fields that Node gives it."""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from psdb.shell.errors import NamedError

_STATUS_FIELDS: Final = (
    "blksize", "blocks", "dev", "gid", "ino", "mode", "nlink", "rdev", "size", "uid",
)  # fmt: skip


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


def _file_status(path: str) -> tuple[dict[str, float], bool, bool]:
    with _reporting("stat", path) as file:
        status = file.stat()
    fields = {name: float(getattr(status, f"st_{name}", 0)) for name in _STATUS_FIELDS}
    for kind in "acm":
        # Node adds these two terms. A single division can round to another last digit.
        seconds, nanoseconds = divmod(getattr(status, f"st_{kind}time_ns"), 10**9)
        fields[f"{kind}timeMs"] = seconds * 1e3 + nanoseconds / 1e6
    return fields, stat.S_ISREG(status.st_mode), stat.S_ISDIR(status.st_mode)


def _module_exists(name: str, directories: list[str]) -> bool:
    """Return whether mongosh might find a module, from the current directory or a script's."""
    roots = [Path.cwd(), *map(Path, directories)]
    if not re.match(r"\.\.?(/|$)", name) and not Path(name).is_absolute():
        home = Path.home()
        roots.append(home / ".mongodb/mongosh/snippets")
        roots = [one / "node_modules" for root in roots for one in (root, *root.parents)]
        roots += [home / ".node_modules", home / ".node_libraries"]
        roots += map(Path, filter(None, os.environ.get("NODE_PATH", "").split(os.pathsep)))
        # A package may map the rest of the name to any file.
        name = "/".join(name.split("/")[: 2 if name.startswith("@") else 1])
    endings = ("", ".js", ".json", ".node")
    return any(os.path.lexists(f"{root / name}{ending}") for root in roots for ending in endings)


CALLS: Final[dict[str, Callable[..., Any]]] = {
    "file_exists": os.path.exists,
    "file_status": _file_status,
    "list_directory": _list_directory,
    "make_directory": _make_directory,
    "module_exists": _module_exists,
    "read_file": _read_file,
    "write_file": _write_file,
}
