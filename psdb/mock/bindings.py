"""Binds the functions that every PyMongo client needs, and that tests often patch.

`patch("shop.uuid.uuid4")` replaces that function for the whole process. Every session would then
have the same identifier, and a server would discard a second client's write as a retry. In the
driver's modules, each module below is therefore replaced by an object that keeps the function.
A call does not identify its client, so this applies to the real clients of the process too.
"""

from __future__ import annotations

import datetime
import os
import sys
import time
import uuid
from types import ModuleType
from typing import Any, Final

_urandom: Final = os.urandom
_UUID: Final = uuid.UUID


class _Bound:
    """A module in which some attributes are fixed."""

    def __init__(self, module: ModuleType, **fixed: object) -> None:
        vars(self).update(fixed, _module=module)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._module, name)


def _uuid4() -> uuid.UUID:
    return _UUID(bytes=_urandom(16), version=4)


def install() -> None:
    bindings: list[tuple[str, ModuleType, dict[str, object]]] = [
        ("bson.timestamp", datetime, {"datetime": datetime.datetime}),
        ("pymongo.pool_options", os, {"getenv": os.environ.get}),
        ("pymongo.", time, {"monotonic": time.monotonic}),
        ("pymongo.", uuid, {"uuid4": _uuid4}),
    ]
    for prefix, module, fixed in bindings:
        bound = _Bound(module, **fixed)
        for name, user in list(sys.modules.items()):
            if name.startswith(prefix) and getattr(user, module.__name__, None) is module:
                setattr(user, module.__name__, bound)
