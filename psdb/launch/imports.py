"""Importing code, which is most of the startup time of a server or a tool."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from typing import Final

from psdb_world import collector
from psdb_world.installation import keeping_code

_UNUSED: Final = ("better_exceptions", "rich", "twisted")
"""structlog imports these if they are installed, for renderers that PSDB does not use."""


class SourceFinder:
    """Finds PSDB's own modules with one system call each, which saves a tenth of the import time.

    They are always source files in their package's only directory. Anything else, such as a package
    or an installation in a zip file, is left to Python's finders.
    """

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None, _target: object = None
    ) -> ModuleSpec | None:
        if not name.startswith("psdb") or not path:
            return None
        file = f"{path[0]}{os.sep}{name.rpartition('.')[2]}.py"
        if not os.path.isfile(file):  # noqa: PTH113 -- a `Path` costs more than the call
            return None
        spec = ModuleSpec(name, SourceFileLoader(name, file), origin=file)
        spec.has_location = True
        return spec


def _add_source_finder() -> None:
    if SourceFinder not in sys.meta_path:  # after any hooks, which must still see each import
        sys.meta_path.insert(sys.meta_path.index(PathFinder), SourceFinder)


def _hide(names: Sequence[str]) -> list[str]:
    """Make the import of these modules fail, unless they are loaded; return the hidden ones."""
    hidden = [name for name in names if name not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]
    return hidden


def prepare_transfer() -> None:
    """Speed up a process that only transfers data. Its imports take longer than a small file."""
    _add_source_finder()
    collector.collect_rarely()
    _hide(_UNUSED)
    if find_spec("OpenSSL") is None:  # PyMongo would load `cryptography` before it notices that
        _hide(["pymongo.pyopenssl_context"])


@contextmanager
def importing_server(*, keeps_code: bool = False) -> Iterator[None]:
    """Speed up the imports of a process that is about to become a server.

    `keeps_code` fixes the process's version meanwhile, and belongs to its longest imports.
    """
    _add_source_finder()
    hidden = _hide(_UNUSED)
    try:
        with keeping_code() if keeps_code else nullcontext(), collector.permanent():
            yield
    finally:
        for name in hidden:
            del sys.modules[name]
