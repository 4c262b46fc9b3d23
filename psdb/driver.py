"""PyMongo's real client classes, even while a test has replaced them with mocks.

Modules are imported on first use, which can be inside `mock.patch("pymongo.MongoClient")`. A name
that was imported then would keep the mock for the rest of the process. A patch replaces a module's
attribute, but not the class hierarchy, so the classes are found through their base.

PSDB's own clients are of subclasses, by which `psdb.mock.patch` recognizes them.
"""

from __future__ import annotations

from functools import cache
from types import new_class
from typing import TYPE_CHECKING, Generic, TypeVar

from pymongo.common import BaseObject

__all__ = ["AsyncMongoClient", "MongoClient", "Own", "client_classes", "subclass"]
_Document = TypeVar("_Document")


class Own:
    """Marks a client that PSDB has created for one of its servers."""


def client_classes() -> list[type]:
    """Return PyMongo's `MongoClient` and `AsyncMongoClient`."""
    classes = (one for one in BaseObject.__subclasses__() if one.__module__.startswith("pymongo."))
    by_name = {one.__name__: one for one in classes}
    return [by_name["MongoClient"], by_name["AsyncMongoClient"]]


def subclass(name: str, module: str, *bases: type) -> type:
    """Return a client class that is generic in the type of documents, as PyMongo's are."""
    generic = Generic[_Document]  # type: ignore[index]
    return new_class(name, (*bases, generic), exec_body=lambda body: body.update(__module__=module))


if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient
else:

    @cache
    def __getattr__(name: str) -> type:
        for found in client_classes():
            if found.__name__ == name:
                return subclass(name, __name__, found, Own)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
