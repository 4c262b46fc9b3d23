"""Alternative spellings of a command's first field: a lowercase name, or a symbol as its value."""

from __future__ import annotations

from psdb_base.documents.repeated_names import as_options
from psdb_base.documents.values import Document, Symbol
from psdb_base.errors import MongoError
from psdb_server.declarations.table import ALIASES, declared


def declared_name(spelling: str) -> str:
    """Return a command's declared name, for code that runs before the parser."""
    return ALIASES.get(spelling, spelling)


def canonical(body: Document) -> Document:
    """Return a body with the command's declared name, and a string as the collection's name.

    The parser applies it to a `Request` and its `Message`, so no other code meets another spelling.
    The Ruby driver sends `:people` as a BSON symbol.
    """
    given = next(iter(body), "")
    name = declared_name(given)
    if name != given:
        if name in body:
            raise MongoError(40415, f"BSON field '{name}.{name}' is an unknown field.")
        body = {name if key == given else key: value for key, value in body.items()}
    target = body.get(name)
    if type(target) is Symbol and declared(name).names_collection:
        return body | {name: target.name}
    if name == "explain" and type(target) is dict and "explain" not in target:
        return body | {name: canonical(as_options(target, next(iter(target), "")))}
    return body
