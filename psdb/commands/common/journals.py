"""The flags of the commands that read a data directory's journal."""

from __future__ import annotations

from typing import Final

from psdb.terminal.arguments import Flags

_KINDS: Final = ("delete", "drop", "dropDatabase", "dropIndexes", "renameCollection", "update")


def declare_directory(flags: Flags, text: str, action: str = "store") -> None:
    add = flags.exclusive(required=True).add
    add("directory DIR", "the same as --dbpath DIR", nargs="?")
    add("--dbpath DIR", text, action=action)


def declare_filters(flags: Flags, omitted: str, *more_kinds: str) -> None:
    kinds = sorted((*_KINDS, *more_kinds))
    flags.add("--operation", "list only this kind of operation", choices=kinds, repeats=True)
    text = "list only the operations on this database or collection"
    flags.add("--namespace DB[.COLLECTION]", text, repeats=True)
    default = f"(default: omit {omitted} that do nothing but update fewer than 10)"
    flags.add(
        "--minDocuments N", f"omit updates and deletes of fewer documents {default}", type=int
    )
