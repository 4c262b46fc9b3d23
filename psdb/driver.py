"""PyMongo's real client classes, even while a test has replaced them with mocks.

Modules are imported on first use, which can be inside `mock.patch("pymongo.MongoClient")`. A name
that was imported then would keep the mock for the rest of the process. A patch replaces a module's
attribute, but not the class hierarchy, so the classes are found through their base.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pymongo.common import BaseObject

__all__ = ["AsyncMongoClient", "MongoClient"]

if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient
else:

    def __getattr__(name: str) -> type:
        for found in BaseObject.__subclasses__():
            if found.__name__ == name and found.__module__.startswith("pymongo."):
                return found
        raise AttributeError(f"this version of PyMongo has no {name}")
