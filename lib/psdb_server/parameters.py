"""Parsing, validation and storage of server parameters. `parameter_table` defines them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import orjson
from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base import mongodb_versions
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of, type_name
from psdb_query.expressions.core import truthy
from psdb_server.arguments.numbers import coerced, is_number
from psdb_server.diagnostics import verbosity
from psdb_server.mongodb_parameters import notice_for
from psdb_server.optimizations import SWITCHES
from psdb_server.parameter_table import PARAMETERS, Parameter

__all__ = ["PARAMETERS", "Parameter", "Parameters", "check_names"]

LOG_LEVEL: Final = "logLevel"
SESSION_MINUTES: Final = "localLogicalSessionTimeoutMinutes"
COMPONENTS: Final = "logComponentVerbosity"


def _failed(name: str, error: ValueError) -> MongoError:
    return MongoError(Code.BAD_VALUE, f"Failed validating {name}: {error}")


def _int(name: str, value: Any, _old: Any) -> int:
    try:
        return coerced(value, 32)
    except ValueError as error:
        raise _failed(name, error) from None


def _long(name: str, value: Any, _old: Any) -> Int64:
    try:
        return Int64(coerced(value, 64))
    except ValueError as error:
        raise _failed(name, error) from None


def _double(name: str, value: Any, _old: Any) -> float:
    if not is_number(value):
        raise _failed(name, ValueError("Unable to coerce value to correct type"))
    return float(value.to_decimal() if type(value) is Decimal128 else value)


def _bool(_name: str, value: Any, _old: Any) -> bool:
    return truthy(value)


def _string(name: str, value: Any, _old: Any) -> str:
    if type(value) is not str:
        raise MongoError(Code.TYPE_MISMATCH, f"Value for parameter {name} must be of type 'string'")
    most = PARAMETERS[name].most
    if most is not None and len(value.encode()) > most:
        raise MongoError(
            Code.OVERFLOW, f"Value for parameter {name} must be no more than {most:g} bytes"
        )
    return value


def _hedging(name: str, value: Any, _old: Any) -> str:
    if type(value) is not str and not is_number(value):
        raise MongoError(
            Code.BAD_VALUE,
            f"Unsupported type {type_name(value)} (value: '{name}: {text_of(value)}') for "
            f"setParameter: {name}",
        )
    if value not in ("off", "on"):
        raise MongoError(Code.BAD_VALUE, f"Unrecognized {name} '{value}'")
    return str(value)


def _build_info_mode(name: str, value: Any, _old: Any) -> str:
    if value not in ("requiresAuth", "versionOnlyIfPreAuth", "allowedPreAuth"):
        raise MongoError(
            Code.BAD_VALUE,
            f"Invalid value for Server Parameter: '{name}' :: caused by :: Enumeration value "
            f"'{value}' for field '{name}' is not a valid value.",
        )
    return str(value)


def _framework(name: str, value: Any, _old: Any) -> str:
    if value not in ("forceClassicEngine", "trySbeEngine", "trySbeRestricted"):
        raise MongoError(
            Code.BAD_VALUE, f"Enumeration value '{value}' for field '{name}' is not a valid value."
        )
    return str(value)


def _level(name: str, value: Any, _old: Any) -> int:
    try:
        level = coerced(value, 32)
    except ValueError:
        level = -1
    if level < 0:
        raise MongoError(Code.BAD_VALUE, f"Invalid value for {name}: {name}: {text_of(value)}")
    return min(level, verbosity.VERBOSITY_MAX)


def _verbosity(name: str, value: Any, old: Any) -> Document:
    if type(value) is list:
        value = {str(at): item for at, item in enumerate(value)}
    if type(value) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"log component verbosity is not a BSON object: {name}: {text_of(value)}",
        )
    return verbosity.merged(old, value)


def _optimizations(name: str, value: Any, _old: Any) -> list[str]:
    if type(value) is not list or not all(n in SWITCHES for n in value):
        raise MongoError(
            Code.BAD_VALUE, f"{name} must be an array of these names: {', '.join(SWITCHES)}"
        )
    return sorted(set(value))


def _mechanisms(name: str, value: Any, supported: Any) -> list[str]:
    """Accept `PLAIN` too, as MongoDB's community edition does, which has no login by it either."""
    if type(value) is not list:
        raise MongoError(Code.BAD_VALUE, f"{name} must be a list of names")
    for mechanism in value:
        if mechanism not in (*supported, "PLAIN"):
            raise MongoError(Code.BAD_VALUE, f"Unsupported SASL mechanism '{mechanism}' in {name}")
    return list(value)


def _as_given(_name: str, value: Any, _old: Any) -> Any:
    return value


_TLS_MODES: Final = ("disabled", "allowTLS", "preferTLS", "requireTLS")
_CLUSTER_AUTH_MODES: Final = ("undefined", "keyFile", "sendKeyFile", "sendX509", "x509")


def _tls_mode(name: str, value: Any, old: Any) -> str:
    """Allow one step toward `requireTLS`, so that a cluster can enable TLS in a rolling upgrade."""
    if value not in _TLS_MODES:
        raise MongoError(
            Code.BAD_VALUE,
            f"Invalid {name} setting '{text_of(value).strip(chr(34))}', expected "
            "one of: 'disabled', 'allowTLS', 'preferTLS', or 'requireTLS'",
        )
    if (old, value) not in (("allowTLS", "preferTLS"), ("preferTLS", "requireTLS")):
        raise MongoError(
            Code.BAD_VALUE,
            f"Illegal state transition for {name}, attempt to change from {old} to {value}",
        )
    return str(value)


def _cluster_auth_mode(name: str, value: Any, old: Any) -> str:
    """Allow one step toward `x509`, so that a cluster can switch in a rolling upgrade."""
    if value not in _CLUSTER_AUTH_MODES:
        raise MongoError(Code.BAD_VALUE, f"Invalid {name} '{text_of(value).strip(chr(34))}'")
    if (old, value) not in (("sendKeyFile", "sendX509"), ("sendX509", "x509")):
        raise MongoError(5579202, f"Illegal state transition for {name} from '{old}' to '{value}'")
    return str(value)


KINDS: Final[dict[str, Callable[[str, Any, Any], Any]]] = {
    "bool": _bool,
    "build info mode": _build_info_mode,
    "cluster auth mode": _cluster_auth_mode,
    "double": _double,
    "framework": _framework,
    "hedging": _hedging,
    "int": _int,
    "level": _level,
    "long": _long,
    "mechanisms": _mechanisms,
    "object": _as_given,
    "optimizations": _optimizations,
    "string": _string,
    "tls mode": _tls_mode,
    "verbosity": _verbosity,
}
"""The parser for each kind. It receives the parameter's name, the new value and the old value."""

_BOUNDED: Final = frozenset({"double", "int", "long"})
_SCHEDULE: Final[dict[str, Callable[[Parameter], bool]]] = {
    "startup": lambda row: row.at_startup,
    "runtime": lambda row: row.at_runtime,
}


def settings_at_start(options: Document) -> Document:
    """Return the parameters set by the command line. `--setParameter` overrides `-v`, `--quiet`."""
    of_log = options.get("systemLog", {})
    return {
        LOG_LEVEL: of_log.get("verbosity", 0),
        "quiet": of_log.get("quiet", False),
        **options.get("setParameter", {}),
    }


class Parameters:
    """The parameter values of one node.

    `initial` holds the values of `--setParameter`, as strings or already parsed. An unknown name
    raises InvalidOptions (72), and an invalid value raises BadValue (2).

    Attributes:
        followers: By name, the parameters of other nodes that receive a change too.
        on_change: Called with the name of a parameter that has changed at run time.
        version: The version of MongoDB that clients see.
    """

    def __init__(self, initial: Document) -> None:
        self.version = mongodb_versions.LATEST
        self.followers: dict[str, list[Parameters]] = {}
        self.on_change: Callable[[str], None] = lambda _: None
        self.values: Document = {name: row.default for name, row in PARAMETERS.items()}
        for name, value in initial.items():
            if name not in PARAMETERS:
                raise MongoError(
                    Code.INVALID_OPTIONS,
                    f"unrecognized parameter [{name}]: it is unknown, or selects behavior that "
                    "PSDB does not implement",
                )
            self._set(name, _from_text(name, value), "startup")
        try:
            self.version = mongodb_versions.parse(self.values[mongodb_versions.PARAMETER])
        except ValueError as error:
            raise _failed(mongodb_versions.PARAMETER, error) from None
        self.values["featureCompatibilityVersion"] = {"version": str(self.version)}

    def __getitem__(self, name: str) -> Any:
        return self.values[name]

    @property
    def slow_ms(self) -> int:
        """Operations that take at least this many milliseconds are logged."""
        slow_ms: int = self.values["slowMS"]
        return slow_ms

    @property
    def session_seconds(self) -> int:
        """A session ends after it has been idle for this long."""
        minutes: int = self.values[SESSION_MINUTES]
        return minutes * 60

    def allows_mechanism(self, name: str) -> bool:
        """Return whether users may authenticate with a mechanism. Servers are not restricted."""
        return name in self.values["authenticationMechanisms"]

    def set(self, name: str, value: Any) -> Any:
        """Change a parameter at run time and return its old value."""
        old = self._set(name, value, "runtime")
        self.on_change(name)
        for follower in self.followers.get(name, ()):
            follower.set(name, value)
        return old

    def _set(self, name: str, value: Any, schedule: str) -> Any:
        row = _row(name)
        if not _SCHEDULE[schedule](row):
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"not allowed to change [{name}] at {schedule}"
            )
        old = self.values[name]
        checked = KINDS[row.kind](name, value, old)
        if row.kind in _BOUNDED:
            _check_bounds(name, row, checked)
        self.values[name] = checked
        # `logLevel` and the root of `logComponentVerbosity` are the same setting.
        if name == LOG_LEVEL:
            self.values[COMPONENTS] = {**self.values[COMPONENTS], verbosity.FIELD: checked}
        elif name == COMPONENTS:
            self.values[LOG_LEVEL] = checked[verbosity.FIELD]
        return old


def _row(name: str) -> Parameter:
    row = PARAMETERS.get(name)
    if row is None:
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"attempted to set unrecognized parameter [{name}], use help:true to see options ",
        )
    return row


def check_names(names: list[str]) -> None:
    """Raise InvalidOptions (72) for a name that is neither in the table nor ignored."""
    for name in names:
        if not notice_for(name):
            _row(name)


def _check_bounds(name: str, row: Parameter, value: float) -> None:
    for bound, holds, relation in (
        (row.least, row.least is None or not value < row.least, "greater than or equal to"),
        (row.above, row.above is None or value > row.above, "greater than"),
        (row.most, row.most is None or value <= row.most, "less than or equal to"),
    ):
        if not holds:
            shown = f"{value:g}" if type(value) is float else value
            raise MongoError(
                Code.BAD_VALUE,
                f"Invalid value for parameter {name}: {shown} is not {relation} {bound:g}",
            )


def _from_text(name: str, value: Any) -> Any:
    """Convert a command-line string to the parameter's type."""
    row = PARAMETERS.get(name)
    if (
        row is None
        or type(value) is not str
        or row.kind in ("build info mode", "framework", "hedging", "string")
    ):
        return value
    try:
        return _TEXTS[row.kind](value)
    except KeyError, ValueError:
        raise MongoError(Code.BAD_VALUE, f"Bad value for parameter {name}: {value}") from None


_TRUTH: Final = {"0": False, "1": True, "false": False, "true": True}
_TEXTS: Final[dict[str, Callable[[str], Any]]] = {
    "bool": lambda text: _TRUTH[text.lower()],
    "double": float,
    "int": int,
    "level": int,
    "long": int,
    "mechanisms": lambda text: [name.strip() for name in text.split(",")] if text else [],
    "object": orjson.loads,
    "optimizations": lambda text: text.split(",") if text else [],
    "verbosity": orjson.loads,
}
