"""Databases and collections with mongomock's identity: `db.orders is db.orders`.

PyMongo returns a new object for each access, so a patch of one would affect nothing. Keeping the
objects in their client would form a cycle, and its deployment would then wait for the collector.
The client therefore refers to them weakly, and keeps only the attributes that a test has assigned.

An object's identity follows its name and options. Its assigned attributes follow the name alone,
since mongomock returns one database whatever the options are. As there, a collection with other
options than its database's is a separate object: a patch that wraps a method would ignore them.
"""

# ruff: noqa: SLF001
from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakValueDictionary

from pymongo.asynchronous.collection import AsyncCollection
from pymongo.asynchronous.database import AsyncDatabase
from pymongo.collection import Collection
from pymongo.database import Database

from psdb import driver

if TYPE_CHECKING:
    _Base = Any
else:
    _Base = object

_options_of: Final = attrgetter("codec_options", "read_preference", "write_concern", "read_concern")


def _parent(handle: Any) -> object:
    return handle.database if isinstance(handle, Collection | AsyncCollection) else handle.client


class Namespace:
    """What a client remembers of itself, a database or a collection. It does not refer to them."""

    def __init__(self) -> None:
        self.assigned: dict[str, Any] = {}
        self._children: dict[str, Namespace] = {}
        self.handles: WeakValueDictionary[int, Any] = WeakValueDictionary()

    def child(self, new: Any) -> Any:
        """Return the object that stands for one that PyMongo has just created."""
        if (cls := _CLASSES.get(type(new))) is None:  # a test has patched PyMongo's method
            return new
        if issubclass(cls, _Collection) and _options_of(new) != _options_of(new.database):
            return new
        child = self._children.get(new.name) or self._children.setdefault(new.name, Namespace())
        for handle in child.handles.values():
            if _options_of(handle) == _options_of(new) and _parent(handle) is _parent(new):
                return handle
        new.__class__ = cls
        vars(new).update(child.assigned, _namespace=child)
        child.handles[id(new)] = new
        return new


class ClientHandles(_Base):  # type: ignore[misc]
    """The methods of a client that return a database."""

    _namespace: Namespace

    def __getitem__(self, name: str) -> Any:
        return self.get_database(name)

    def get_database(self, *arguments: Any, **options: Any) -> Any:
        return self._namespace.child(super().get_database(*arguments, **options))

    def get_default_database(self, *arguments: Any, **options: Any) -> Any:
        return self._namespace.child(super().get_default_database(*arguments, **options))


class _Handle(_Base):  # type: ignore[misc]
    _namespace: Namespace

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        if name in vars(self):
            self._namespace.assigned[name] = value
            for handle in self._namespace.handles.values():
                vars(handle)[name] = value

    def __delattr__(self, name: str) -> None:
        super().__delattr__(name)
        self._namespace.assigned.pop(name, None)
        for handle in self._namespace.handles.values():
            vars(handle).pop(name, None)


class _Database(_Handle):
    def __getitem__(self, name: str) -> Any:
        return self.get_collection(name)

    def get_collection(self, *arguments: Any, **options: Any) -> Any:
        return self._namespace.child(super().get_collection(*arguments, **options))

    def with_options(self, *arguments: Any, **options: Any) -> Any:
        return self._client._namespace.child(super().with_options(*arguments, **options))


class _SyncDatabase(_Database):
    def create_collection(self, *arguments: Any, **options: Any) -> Any:
        return self._namespace.child(super().create_collection(*arguments, **options))


class _AsyncDatabase(_Database):
    async def create_collection(self, *arguments: Any, **options: Any) -> Any:
        return self._namespace.child(await super().create_collection(*arguments, **options))


class _Collection(_Handle):
    def __getitem__(self, name: str) -> Any:
        return self._database._namespace.child(super().__getitem__(name))


_CLASSES: Final[dict[type, type]] = {
    base: driver.subclass(base.__name__, "psdb.mock", mixin, base)
    for base, mixin in (
        (AsyncCollection, _Collection),
        (AsyncDatabase, _AsyncDatabase),
        (Collection, _Collection),
        (Database, _SyncDatabase),
    )
}
