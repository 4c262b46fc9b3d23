"""The classes that a patch puts under the names of PyMongo's and Motor's clients."""

from __future__ import annotations

import sys
import warnings
from abc import ABCMeta
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any, Final

from psdb import driver

_MODULES: Final = {
    "AsyncIOMotorClient": ("motor.motor_asyncio",),
    "AsyncMongoClient": ("pymongo", "pymongo.asynchronous.mongo_client"),
    "MongoClient": ("pymongo", "pymongo.mongo_client", "pymongo.synchronous.mongo_client"),
    "MotorClient": ("motor", "motor.motor_tornado"),
}
"""The modules from which applications import each class."""


class _StandInType(ABCMeta):
    """Keeps `isinstance` true for the clients of the original class and of other patches."""

    def __instancecheck__(cls, instance: object) -> bool:
        return cls.__subclasscheck__(type(instance)) or cls.__subclasscheck__(instance.__class__)

    def __subclasscheck__(cls, other: type) -> bool:
        return type.__subclasscheck__(original(cls), other)


class _StandIn(metaclass=_StandInType):
    pass


def original(cls: type) -> type:
    """Return the class that a stand-in replaces, and any other class itself."""
    found: type = vars(cls).get("_stands_for", cls)
    return found


def _stand_in(base: Any, **members: object) -> type:
    cls = driver.subclass(base.__name__, base.__module__, base, _StandIn)
    for name, value in {**members, "_stands_for": base}.items():
        setattr(cls, name, value)
    return cls


@cache
def _motor_classes() -> list[type]:
    """Import Motor, if it is installed. Imported during a patch, it would always be a mock."""
    # A Motor that does not fit this PyMongo can raise anything, and the suite may not use it.
    with suppress(Exception), warnings.catch_warnings(action="ignore"):
        import_module("motor.motor_asyncio")
        found = import_module("motor.core").AgnosticClient.__subclasses__()
        return [cls for cls in found if cls.__name__ in _MODULES]
    return []


def create(initializer: Callable[[type], object]) -> dict[type, type]:
    """Return a stand-in for each client class. `initializer` gives the `__init__` of PyMongo's."""
    found = {base: _stand_in(base, __init__=initializer(base)) for base in driver.client_classes()}
    delegate = next(iter(found.values()))
    return found | {base: _stand_in(base, __delegate_class__=delegate) for base in _motor_classes()}


def names(classes: dict[type, type]) -> dict[tuple[Any, str], Any]:
    """Return the stand-ins by the modules and names under which they belong."""
    return {
        (sys.modules[module], base.__name__): stand_in
        for base, stand_in in classes.items()
        for module in _MODULES[base.__name__]
        if base.__name__ in vars(sys.modules.get(module, object))
    }
