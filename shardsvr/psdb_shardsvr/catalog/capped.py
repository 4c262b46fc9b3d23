"""Options of capped collections, which have a fixed size and overwrite their oldest documents."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

COUNT_MAX: Final = 2**31 - 1


def _count(count: int) -> int:
    """Return the document limit. A value below 1 means no limit."""
    return count if count > 0 else COUNT_MAX


def capped_options(args: Document) -> Document:
    """Return the capped options of a `create` command, or {} for an ordinary collection.

    Raises InvalidOptions (72) if they are inconsistent.
    """
    if not args.get("capped"):
        if "size" in args or "max" in args:
            raise MongoError(
                Code.INVALID_OPTIONS,
                "the 'capped' field needs to be true when either the 'size' or 'max' fields are "
                "present",
            )
        return {}
    if "size" not in args:
        raise MongoError(Code.INVALID_OPTIONS, "the 'size' field is required when 'capped' is true")
    options: Document = {"capped": True, "size": args["size"]}
    return options | ({"max": _count(args["max"])} if "max" in args else {})


def resized_options(options: Document, args: Document) -> Document | None:
    """Return a collection's options after `collMod` with `cappedSize` or `cappedMax`.

    Return None if neither is given. Excess documents are removed by the next insert.
    """
    if "cappedSize" not in args and "cappedMax" not in args:
        return None
    if "timeseries" in options:
        return None  # MongoDB silently ignores these options here
    if not options.get("capped"):
        raise MongoError(Code.INVALID_OPTIONS, "Collection must be capped.")
    changed = dict(options)
    if "cappedSize" in args:
        changed["size"] = args["cappedSize"]
    if "cappedMax" in args:
        changed["max"] = _count(args["cappedMax"])
    return changed
