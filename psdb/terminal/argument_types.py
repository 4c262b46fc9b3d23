"""Value converters for argparse, shared by the subcommands."""

from __future__ import annotations

import argparse
import codecs
import re
from contextlib import suppress
from typing import NamedTuple

from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address


class SetAddress(NamedTuple):
    """A replica set's name and members, written as `name/host:port,host:port`."""

    name: str
    hosts: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.name}/{','.join(self.hosts)}"


def port(text: str) -> int:
    try:
        number = int(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"bad port '{text}'") from None
    if not 0 <= number <= 65535:
        raise argparse.ArgumentTypeError(f"bad port '{text}'")
    return number


def _number(text: str, low: float, high: float) -> float:
    try:
        value = float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"bad number '{text}'") from None
    if not low <= value <= high:
        raise argparse.ArgumentTypeError(f"{text} is not between {low:g} and {high:g}")
    return value


def megabytes(text: str) -> int:
    value = _number(text, 1, 10_240_000)
    if not value.is_integer():
        raise argparse.ArgumentTypeError(f"bad number '{text}', expected whole megabytes")
    return int(value)


def cache_gigabytes(text: str) -> float:
    return _number(text, 0.25, 10_000)


def milliseconds(text: str) -> int:
    return int(_number(text, 0, 2**31 - 1))


def fraction(text: str) -> float:
    return _number(text, 0, 1)


def connection_limit(text: str) -> int:
    return int(_number(text, 5, 1_000_000))


def seconds(text: str) -> float:
    return _number(text, 0, 1e9)


def hours(text: str) -> float:
    return _number(text, 0, 1e9)


def duration(text: str) -> int:
    """Return the seconds of a whole number with a unit."""
    units = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
    if not re.fullmatch("[1-9][0-9]{0,5}[smhd]", text):
        raise argparse.ArgumentTypeError(f"expected a time such as 30m, 12h or 7d, not '{text}'")
    return int(text[:-1]) * units[text[-1]]


def encoding(name: str) -> str:
    try:
        "".encode(name)  # rejects codecs that are not text encodings, such as base64
        return codecs.lookup(name).name
    except LookupError:
        raise argparse.ArgumentTypeError(f"unknown encoding '{name}'") from None


def address(text: str) -> str:
    """Validate `host:port` or `set/host:port,…`."""
    with suppress(MongoError):
        parts = text.rpartition("/")[2].split(",")
        if all(part.endswith(f":{split_address(part)[1]}") for part in parts):
            return text
    raise argparse.ArgumentTypeError(f"bad address '{text}', expected HOST:PORT")


def set_address(text: str) -> SetAddress:
    """Parse `set/host:port,…`."""
    name, slash, hosts = address(text).partition("/")
    if not slash or not name:
        raise argparse.ArgumentTypeError(
            f"bad replica set '{text}', expected NAME/HOST:PORT,HOST:PORT"
        )
    return SetAddress(name, tuple(hosts.split(",")))


def path(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("the path is empty")
    return text


def count(text: str) -> int:
    if not text.isdecimal() or len(text) > 18:
        raise argparse.ArgumentTypeError(f"expected a whole number, not '{text}'")
    return int(text)
