"""Which namespaces are copied, and what becomes of their documents on the way.

A masked value keeps its type and its form: letters become letters, digits digits, punctuation and
length stay. Equal values stay equal, so references between documents hold.
"""

from __future__ import annotations

import datetime
import hmac
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from typing import Any, Final

from bson import Binary, ObjectId, decode
from bson.raw_bson import RawBSONDocument

from psdb.sync.job import Job, SyncError
from psdb.tools.exporting import CODEC

_DAY_SECONDS: Final = 86_400


class Choice:
    """What a job copies."""

    def __init__(self, job: Job) -> None:
        self._include = job.include or ["*"]
        self._exclude = job.exclude
        self._left_out = job.left_out
        self._secret = bytes.fromhex(job.secret)
        self._rules: list[tuple[str, list[str], Callable[[Any], Any] | None]] = [
            *((*_parted(text), None) for text in job.omit),
            *((*_parted(text), self.masked) for text in job.mask),
        ]

    def takes(self, ns: str) -> bool:
        """Tell whether a namespace is copied."""
        return (
            any(fnmatchcase(ns, pattern) for pattern in self._include)
            and not any(fnmatchcase(ns, pattern) for pattern in self._exclude)
            and ns not in self._left_out
        )

    def rewriter(self, ns: str) -> Callable[[RawBSONDocument], Any] | None:
        """Return what changes a namespace's documents, None where they stay as they are."""
        rules = [
            (path, change) for pattern, path, change in self._rules if fnmatchcase(ns, pattern)
        ]
        if not rules:
            return None

        def rewrite(raw: RawBSONDocument) -> Any:
            document = decode(raw.raw, CODEC)
            for path, change in rules:
                _change(document, path, change)
            return document

        return rewrite

    def masked(self, value: Any) -> Any:
        """Return a value that tells nothing of the real one but its form."""
        if isinstance(value, dict):
            return {name: self.masked(inner) for name, inner in value.items()}
        if isinstance(value, list):
            return [self.masked(inner) for inner in value]
        return _masked_value(value, self._noise(value))

    def _noise(self, value: Any) -> Iterator[int]:
        """Yield bytes that depend on the value and on the job's secret."""
        seed = hmac.digest(self._secret, f"{type(value).__name__} {value}".encode(), "sha256")
        while True:
            yield from seed
            seed = hmac.digest(self._secret, seed, "sha256")


def _masked_value(value: Any, noise: Iterator[int]) -> Any:
    """Return another value of the same type; None for a type without a form."""
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, str):
        return "".join(_letter(letter, next(noise)) for letter in value)
    if isinstance(value, int):
        digits = int("".join(_letter(letter, next(noise)) for letter in str(abs(value))[:18]))
        return type(value)(-digits if value < 0 else digits)
    if isinstance(value, float):
        return value * (0.5 + next(noise) / 256)
    if isinstance(value, ObjectId):
        return ObjectId(bytes(next(noise) for _ in range(12)))
    if isinstance(value, datetime.datetime):
        return value + datetime.timedelta(seconds=(next(noise) - 128) * _DAY_SECONDS)
    if isinstance(value, bytes):
        hidden = bytes(next(noise) for _ in value)
        return Binary(hidden, value.subtype) if isinstance(value, Binary) else hidden
    return None


def _letter(letter: str, noise: int) -> str:
    """Return another letter of the same kind."""
    if letter.isdigit():
        return "123456789"[noise % 9]
    if letter.isupper():
        return "ABCDEFGHIJKLMNOPQRSTUVWXYZ"[noise % 26]
    return "abcdefghijklmnopqrstuvwxyz"[noise % 26] if letter.isalpha() else letter


def _parted(text: str) -> tuple[str, list[str]]:
    """Part `namespace:path`."""
    ns, colon, path = text.partition(":")
    if not colon or not ns or not path:
        raise SyncError(f"'{text}' names no field: write it as shop.customers:address.street")
    if path.split(".")[0] == "_id":
        raise SyncError("_id cannot be left out or masked: documents are found by it")
    return ns, path.split(".")


def _change(value: Any, path: list[str], change: Callable[[Any], Any] | None) -> None:
    """Change what stands at a path, in each element of the arrays on the way."""
    if isinstance(value, list):
        for element in value:
            _change(element, path, change)
    elif isinstance(value, dict) and path[0] in value:
        name, *rest = path
        if rest:
            _change(value[name], rest, change)
        elif change is None:
            del value[name]
        else:
            value[name] = change(value[name])
