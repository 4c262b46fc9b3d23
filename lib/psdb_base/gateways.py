"""Gateways: packages whose modules are imported when an attribute first names them.

A server starts sooner without the code that most deployments never run, and NumPy may not run at
all. Callers import the package at the top of their module, and write `geo.match.within(…)`.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from types import ModuleType


def submodule_loader(package: str) -> Callable[[str], ModuleType]:
    """Return a package's `__getattr__`. An import binds the name, so it runs once per module."""

    def load(name: str) -> ModuleType:
        try:
            return import_module(f"{package}.{name}")
        except ModuleNotFoundError as error:
            if error.name != f"{package}.{name}":
                raise
            raise AttributeError(f"module {package!r} has no attribute {name!r}") from None

    return load
