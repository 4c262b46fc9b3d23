"""One version in a process: a server keeps the code that it started with.

Most modules are imported on first use. After `pip install --upgrade` or `git pull`, such an import
would put new code among the old. Importing everything at the start would be too slow.

1. While the server's own imports run, a child process copies PSDB's source files into one nameless
   temporary file. Servers that are forked later share that file.
2. A later import uses the installed file and its cached bytecode if the file is unchanged, and
   otherwise compiles the copy.
3. Libraries are not copied, because they are large and partly compiled. One that is first used
   after its replacement is loaded in the new version: a refusal would stop a secondary that needs
   it for a write, or a member that restarts. The import of more of a library whose former version
   is loaded raises ImportError, which a server reports as the need for a restart.

Without `fork` or temporary space there is no copy, and PSDB's changed files raise it too.
"""

from __future__ import annotations

import marshal
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from importlib.machinery import BuiltinImporter, ModuleSpec, SourceFileLoader
from importlib.util import find_spec, spec_from_file_location
from pathlib import Path
from types import CodeType
from typing import IO, Final, cast

PACKAGES: Final = (
    "psdb", "psdb_base", "psdb_configsvr", "psdb_query", "psdb_raft", "psdb_router", "psdb_server",
    "psdb_shardsvr", "psdb_store", "psdb_wire", "psdb_world",
)  # fmt: skip
_COPIED: Final = (".py", "backzone.zip", "prelude.js")
_METADATA: Final = ".dist-info"
_OFFSET_BYTES: Final = 8

type _Files = dict[str, tuple[int, int, int]]
"""The size, the modification time, and the offset in the copy of each file, by its path."""


class _Sources:
    """PSDB's files as they were at the start; an import finder for its modules."""

    def __init__(self, roots: dict[str, str], files: _Files, copy: IO[bytes] | None) -> None:
        self._roots = roots
        self._copy = copy
        self.files = files

    def find_spec(self, name: str, _path: object, _target: object = None) -> ModuleSpec | None:
        package, *rest = name.split(".")
        if package not in self._roots:
            return None
        stem = os.sep.join([self._roots[package], *rest])  # noqa: PTH118 -- a `Path` is slow
        for path in (f"{stem}.py", f"{stem}{os.sep}__init__.py"):
            if path in self.files:
                return spec_from_file_location(name, path, loader=_Loader(name, path, self))
        return None

    def is_unchanged(self, path: str) -> bool:
        try:
            status = os.stat(path)  # noqa: PTH116
        except OSError:
            return False
        return (status.st_size, status.st_mtime_ns) == self.files[path][:2]

    def read_copy(self, path: str) -> bytes:
        if self._copy is None:
            raise ImportError(f"{path} was replaced")
        size, _, offset = self.files[path]
        return os.pread(self._copy.fileno(), size, offset)


class _Loader(SourceFileLoader):
    def __init__(self, name: str, path: str, sources: _Sources) -> None:
        super().__init__(name, path)
        self._sources = sources

    def get_code(self, fullname: str) -> CodeType | None:
        if self._sources.is_unchanged(self.path):
            with suppress(OSError, SyntaxError):  # an installer may be replacing the file right now
                code = super().get_code(fullname)
                if self._sources.is_unchanged(self.path):
                    return code
        return self.source_to_code(self._sources.read_copy(self.path), self.path)


class _Libraries:
    """An import finder that finds nothing, but refuses to mix two versions of a library."""

    def __init__(self) -> None:
        found = {directory: dict(_distributions(directory)) for directory in sys.path}
        self._in_use = {directory: names for directory, names in found.items() if names}

    def find_spec(self, name: str, _path: object, _target: object = None) -> None:
        package = name.partition(".")[0]
        if package in sys.stdlib_module_names:
            return
        for directory, in_use in self._in_use.items():
            for project, metadata in _distributions(directory).items():
                if in_use.get(project, metadata) == metadata:
                    continue
                if package in (packages := _packages_of(Path(directory, metadata))):
                    if any(one in sys.modules for one in packages):
                        raise ImportError(f"the library {project} was replaced", name=name)
                    in_use[project] = metadata


def _distributions(directory: str) -> dict[str, str]:
    """Return the metadata directories, whose names include the version, by project."""
    try:
        return _list_distributions(directory, os.stat(directory).st_mtime_ns)  # noqa: PTH116
    except OSError:
        return {}


@cache
def _list_distributions(directory: str, _modified: int) -> dict[str, str]:
    names = [name for name in os.listdir(directory) if name.endswith(_METADATA)]  # noqa: PTH208
    return {name.partition("-")[0].lower(): name for name in sorted(names)}


def _packages_of(metadata: Path) -> set[str]:
    try:
        return _top_level_names(metadata)
    except OSError:  # an installer is at work
        return set()


@cache
def _top_level_names(metadata: Path) -> set[str]:
    paths = (metadata / "RECORD").read_text(encoding="utf-8").splitlines()
    return {path.partition("/")[0].partition(".")[0] for path in paths}


def _walk(directories: Sequence[str]) -> Iterator[os.DirEntry[str]]:
    for directory in directories:
        with os.scandir(directory) as entries:
            for entry in entries:
                if entry.name.endswith(_COPIED) and entry.is_file():
                    yield entry
                elif entry.name != "__pycache__" and entry.is_dir():
                    yield from _walk([entry.path])


def _write_copy(directories: Sequence[str], copy: IO[bytes]) -> None:
    """Write the files and their table. The table's offset, at the start, is written last."""
    files: _Files = {}
    offset = copy.seek(_OFFSET_BYTES)
    for entry in _walk(directories):
        descriptor = os.open(entry.path, os.O_RDONLY)
        status = os.fstat(descriptor)
        files[entry.path] = status.st_size, status.st_mtime_ns, offset
        offset += copy.write(os.read(descriptor, status.st_size))
        os.close(descriptor)
    copy.write(marshal.dumps(files))
    copy.flush()
    os.pwrite(copy.fileno(), offset.to_bytes(_OFFSET_BYTES), 0)


def _start_copying(directories: Sequence[str]) -> tuple[int, IO[bytes]] | None:
    """Return the child's process id and the file that it writes."""
    if not hasattr(os, "fork"):
        return None
    try:
        copy = tempfile.TemporaryFile()  # noqa: SIM115 -- it lasts as long as the process
        child = os.fork()
    except OSError:
        return None
    if child:
        return child, copy
    try:
        _write_copy(directories, copy)
    finally:
        os._exit(0)


def _finish_copying(child: int, copy: IO[bytes]) -> _Files | None:
    """Return the table, or None if the child has failed, as on a full disk."""
    with suppress(ChildProcessError):  # it follows the child's exit if SIGCHLD is ignored
        os.waitpid(child, 0)
    if offset := int.from_bytes(os.pread(copy.fileno(), _OFFSET_BYTES, 0)):
        table = os.pread(copy.fileno(), os.fstat(copy.fileno()).st_size - offset, offset)
        return cast("_Files", marshal.loads(table))  # noqa: S302 -- written by our own child
    copy.close()
    return None


def _installed() -> _Sources | None:
    return next((finder for finder in sys.meta_path if isinstance(finder, _Sources)), None)


@contextmanager
def keeping_code() -> Iterator[None]:
    """Fix the version of this process. The copy is made while the body runs."""
    if _installed() is not None:
        yield
        return
    roots = {}
    for name in PACKAGES:
        spec = find_spec(name)
        if spec and spec.origin and Path(spec.origin).is_file():  # and not in a zip file
            roots[name] = str(Path(spec.origin).parent)
    directories = list(roots.values())
    copying = _start_copying(directories)
    try:
        yield
    finally:
        files = _finish_copying(*copying) if copying else None
    copy = copying[1] if copying and files else None
    if not files:
        found = ((entry.path, entry.stat()) for entry in _walk(directories))
        files = {path: (status.st_size, status.st_mtime_ns, 0) for path, status in found}
    at = sys.meta_path.index(BuiltinImporter)  # after any hooks, which must still see each import
    sys.meta_path[at:at] = [_Sources(roots, files, copy), _Libraries()]


def read_data(path: Path) -> bytes:
    """Return a data file of PSDB's packages, in this process's version."""
    sources = _installed()
    if sources is None or str(path) not in sources.files or sources.is_unchanged(str(path)):
        return path.read_bytes()
    return sources.read_copy(str(path))


@contextmanager
def worker_program(directory: str) -> Iterator[str]:
    """Provide the directory of a program for a child interpreter, in this process's version.

    A replaced program is extracted for each start, because `TMPDIR` may be emptied at any time.
    """
    sources = _installed()
    prefix = directory + os.sep
    paths = [path for path in sources.files if path.startswith(prefix)] if sources else []
    if sources is None or all(map(sources.is_unchanged, paths)):
        yield directory
        return
    with tempfile.TemporaryDirectory(prefix="psdb-worker-") as extracted:
        for path in paths:
            Path(extracted, Path(path).name).write_bytes(sources.read_copy(path))
        yield extracted
