"""The counterpart of `mongomock.collection`. Its other names are those of PyMongo's module."""

from __future__ import annotations

from functools import partial

import pymongo.collection
from pymongo.collection import Collection
from pymongo.cursor import Cursor

__all__ = ["BulkOperationBuilder", "Collection", "Cursor"]
__getattr__ = partial(getattr, pymongo.collection)


class BulkOperationBuilder:
    """A target for the wrappers that adapt mongomock to PyMongo's `sort`. No write uses it."""

    def add_update(self, *_arguments: object, **_options: object) -> None:
        raise NotImplementedError("use Collection.bulk_write")

    add_delete = add_insert = add_replace = add_update
