"""What `psdb import` and `psdb export` share: their collection, their flags and their reports."""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.errors import InvalidName

from psdb.client import target_flags
from psdb.client.target import Target
from psdb.embedded import serving
from psdb.terminal.arguments import Flags
from psdb.terminal.messages import print_error
from psdb.transfer.errors import TransferError, UsageError
from psdb.transfer.exporting.exporter import parse_argument
from psdb.transfer.options import ExportOptions, ReadOptions, WriteOptions, split_names
from psdb_base.encoding import bson_codec
from psdb_base.text_files import TextError, read_text_file

_WARNINGS_MAX: Final = 20
_WRITE_CONCERN: Final = {"w": "w", "j": "journal", "wtimeout": "wTimeoutMS", "fsync": "fsync"}
_READ_PREFERENCE: Final = {
    "mode": "readPreference",
    "tagSets": "readPreferenceTags",
    "maxStalenessSeconds": "maxStalenessSeconds",
}


def declare_shared(flags: Flags) -> None:
    flags.add("-d --db NAME", "database (default: the connection string's, or test)")
    flags.add("-f --fields NAMES", "comma-separated field names")
    flags.add("--fieldFile FILE", "read --fields from FILE, one per line")
    flags.add("--quiet", "print only errors")
    target_flags.declare(flags, directory=serving.HELP)


@contextmanager
def open_collection(
    flags: argparse.Namespace, target: Target, name: str
) -> Iterator[Collection[Any]]:
    """Yield the collection that the flags name. The server is first contacted on use."""
    if writes := flags.command == "import":
        settings = _settings(flags.writeConcern, "--writeConcern", _WRITE_CONCERN)
    else:
        settings = _settings(flags.readPreference, "--readPreference", _READ_PREFERENCE)
    with (
        serving.served(target, f"psdb {flags.command}", writes=writes, may_be_new=writes) as server,
        server.client(**settings) as client,
    ):
        try:
            collection = client[flags.db or target.database or "test"][name]
        except InvalidName as error:
            raise UsageError(f"{error}; choose another name with --db or --collection") from error
        yield collection


def report(flags: argparse.Namespace, message: object) -> None:
    print_error(" ".join(str(message).splitlines()), f"psdb {flags.command}")


def read_file(name: str) -> str:
    try:
        return read_text_file(name)
    except TextError as error:
        raise TransferError(f"{name}: {error}") from None


def options_from[T: (ExportOptions, ReadOptions, WriteOptions)](
    kind: type[T], flags: argparse.Namespace, **others: Any
) -> T:
    """Return options with the values of the flags of the same names, unless `others` has one."""
    given = {name.lower(): value for name, value in vars(flags).items()}
    names = {option.name: option.name.replace("_", "") for option in dataclasses.fields(kind)}
    return kind(**{name: given[flag] for name, flag in names.items() if flag in given} | others)


def fields_of(flags: argparse.Namespace) -> tuple[str, ...]:
    if flags.fieldFile is None:
        return split_names(flags.fields)
    if flags.fields:
        raise UsageError("incompatible options: --fields and --fieldFile; give only one")
    return tuple(filter(None, map(str.strip, read_file(flags.fieldFile).splitlines())))


def report_warnings(flags: argparse.Namespace, warnings: Sequence[object]) -> None:
    shown = warnings if flags.verbose else warnings[:_WARNINGS_MAX]
    for warning in shown:
        report(flags, f"warning: {warning}")
    if len(shown) < len(warnings):
        report(flags, f"{len(warnings) - len(shown)} more warning(s); see --verbose")


def _settings(text: str | None, flag: str, names: dict[str, str]) -> dict[str, Any]:
    """Translate a flag to client settings. Its value is a document, or that of the first field."""
    if text is None:
        return {}
    if not text.lstrip().startswith("{"):
        return {next(iter(names.values())): int(text) if text.isdecimal() else text}
    document = bson_codec.decode(parse_argument(text, flag))
    for unknown in document.keys() - names.keys():
        raise UsageError(f"{flag} has the unknown field {unknown!r}; use {', '.join(names)}")
    if type(tag_sets := document.get("tagSets")) is list:
        if not all(type(tags) is dict for tags in tag_sets):
            raise UsageError(f"tagSets in {flag} must be an array of documents")
        document["tagSets"] = [",".join(f"{k}:{v}" for k, v in tags.items()) for tags in tag_sets]
    return {names[name]: value for name, value in document.items()}
