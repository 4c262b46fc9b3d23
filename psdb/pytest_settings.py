"""The options and settings of the pytest plugin."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

import pytest

import psdb
from psdb_base import libraries, mongodb_versions

_KINDS: Final = ("standalone", "replica_set", "cluster")
_SETTINGS: Final = {
    "psdb_deployment": "deployment behind `mongo_db`: standalone, replica_set (default) or cluster",
    "psdb_durability": "disk (default), or none: acknowledge writes before they reach the disk",
    "psdb_members": "number of replica set members (default: 3)",
    "psdb_mongodb_version": "version of MongoDB to behave as (same as --psdb-mongodb-version)",
    "psdb_port": "port of the deployment behind `mongo_db` (default: any free port)",
    "psdb_replicas": "number of members in each shard (default: 1)",
    "psdb_routers": "number of routers (default: 1)",
    "psdb_seed": "directory of files that fill `mongo_db`, relative to the configuration file",
    "psdb_shards": "number of shards (default: 2)",
    "psdb_uri": "run the tests against this server (same as --psdb-uri)",
}
_NUMBERS: Final = {
    "psdb_members": 3,
    "psdb_port": 0,
    "psdb_replicas": 1,
    "psdb_routers": 1,
    "psdb_shards": 2,
}


def register(parser: pytest.Parser) -> None:
    """Register the command-line options and the ini settings."""
    group = parser.getgroup("psdb", "servers for tests (PSDB)")
    group.addoption("--psdb-uri", metavar="URI", help="use this server instead of starting PSDB")
    group.addoption(
        "--psdb-deployment",
        choices=_KINDS,
        help="deployment behind `mongo_db` (default: replica_set)",
    )
    group.addoption(
        "--psdb-mongodb-version",
        type=mongodb_versions.series,
        choices=list(mongodb_versions.CHOICES),
        help=f"version of MongoDB that the servers behave as (default: {mongodb_versions.LATEST})",
    )
    group.addoption(
        "--psdb-share",
        action="store_true",
        default=False,
        help="with pytest-xdist: share one deployment among all workers",
    )
    group.addoption(
        "--psdb-forbid-scans",
        action="store_true",
        default=False,
        help="fail a test if one of its queries scans a whole collection",
    )
    group.addoption(
        "--psdb-keep-failed",
        action="store_true",
        default=False,
        help="keep the data of each failed test, and print the command that opens it",
    )
    for name, meaning in _SETTINGS.items():
        parser.addini(name, meaning)
    parser.addini("psdb_client_options", "client options, as lines of NAME=VALUE", type="linelist")
    parser.addini("psdb_users", "users, as lines of NAME:PASSWORD:ROLES", type="linelist")
    parser.addini(
        "psdb_seed_basic_types", "seed as psdb import --basicTypes", type="bool", default=False
    )
    parser.addini("psdb_share", "same as --psdb-share", type="bool", default=False)
    parser.addini("psdb_forbid_scans", "same as --psdb-forbid-scans", type="bool", default=False)
    parser.addini("psdb_keep_failed", "same as --psdb-keep-failed", type="bool", default=False)


def check(config: pytest.Config) -> None:
    """Raise UsageError for an invalid setting."""
    for read in (kind, durability, mongodb_version, users, client_options):
        read(config)
    for name in _NUMBERS:
        number(config, name)


def option(config: pytest.Config, name: str) -> Any:
    """Return a command-line option, also before pytest has parsed the whole command line."""
    return getattr(config.option, name, None) or getattr(config.known_args_namespace, name, None)


def is_on(config: pytest.Config, name: str) -> bool:
    return bool(option(config, name) or config.getini(name))


def text(config: pytest.Config, name: str, default: str) -> str:
    """Return a setting. The command line takes precedence over the configuration file."""
    return str(option(config, name) or config.getini(name) or default)


def number(config: pytest.Config, name: str) -> int:
    given = text(config, name, str(_NUMBERS[name]))
    if not given.isdigit():
        raise pytest.UsageError(f"{name} must be a number, not '{given}'")
    return int(given)


def durability(config: pytest.Config) -> Any:
    found = text(config, "psdb_durability", "disk")
    if found not in ("disk", "none"):
        raise pytest.UsageError(f"psdb_durability must be disk or none, not '{found}'")
    return found


def kind(config: pytest.Config) -> str:
    """Return the kind of deployment behind `mongo_db`."""
    found = text(config, "psdb_deployment", "replica_set")
    if found not in _KINDS:
        raise pytest.UsageError(
            f"psdb_deployment must be one of {', '.join(_KINDS)}, not '{found}'"
        )
    return found


def mongodb_version(config: pytest.Config) -> str | None:
    given = text(config, "psdb_mongodb_version", "")
    with _reading("psdb_mongodb_version"):
        return str(mongodb_versions.parse(given)) if given else None


def users(config: pytest.Config) -> list[dict[str, Any]]:
    with _reading("psdb_users"):
        return [psdb.testing.users.parse(line) for line in config.getini("psdb_users")]


def client_options(config: pytest.Config) -> dict[str, Any]:
    """Return keyword arguments for `MongoClient`, which accepts the values as text."""
    options = {}
    for line in config.getini("psdb_client_options"):
        name, _, value = map(str.strip, line.partition("="))
        value = value.lower() if value in ("True", "False") else value
        with _reading("psdb_client_options", TypeError, libraries.pymongo.errors.PyMongoError):
            parsed = libraries.pymongo.common.validate(name, value)[1]
        options[name] = parsed if type(parsed) is bool else value
    return options


@contextlib.contextmanager
def _reading(name: str, *errors: type[Exception]) -> Iterator[None]:
    errors += (ValueError,)
    try:
        yield
    except errors as error:
        raise pytest.UsageError(f"{name}: {error}") from None
