"""Value converters and actions for argparse, shared by the subcommands."""

from __future__ import annotations

import argparse
import codecs
from contextlib import suppress
from typing import Any, Final, NamedTuple

import psdb
from psdb.client.addresses import addresses_of
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_server.diagnostics.control_groups import cores_available

_AUTO_ROUTERS_MAX: Final = 8


class SetAddress(NamedTuple):
    """A replica set's name and members, written as `name/host:port,host:port`."""

    name: str
    hosts: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.name}/{','.join(self.hosts)}"


class AutoRouterCount(int):
    """A router count from `--routers auto`, which also implies a shared port."""


class SetParameter(argparse.Action):
    """Collects repeated `--setParameter name=value` flags in a dictionary."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,
        option_string: str | None = None,
    ) -> None:
        del option_string
        name, equals, value = values.partition("=")
        if not equals or not name:
            parser.error(
                "Illegal option assignment: setParameter must be given as name=value, got "
                f"'{values}'"
            )
        setattr(namespace, self.dest, {**(getattr(namespace, self.dest) or {}), name: value})


def router_count(text: str) -> int:
    if text != "auto":
        if not text.lstrip("-").isdecimal():
            raise argparse.ArgumentTypeError(f"invalid int value: {text!r}")
        return int(text)
    return AutoRouterCount(min(cores_available(), _AUTO_ROUTERS_MAX))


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


def hours(text: str) -> float:
    return _number(text, 0, 1e9)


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


def seed_list(text: str) -> list[str]:
    """Parse a list of addresses or a connection string."""
    try:
        return addresses_of(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def test_user(text: str) -> dict[str, Any]:
    try:
        return psdb.testing.users.parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
