"""Redaction of passwords in command lines, for process titles and `getCmdLineOpts`."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

from psdb_base import libraries, optional

REDACTED: Final = "<password>"
KEY_PASSWORDS: Final = ("tlsCertificateKeyFilePassword", "tlsClusterPassword")
_PASSWORD_FLAGS: Final = frozenset(
    {"-p", "--password", "--user", *(f"--{flag}" for flag in KEY_PASSWORDS)}
)
_USER_INFO: Final = re.compile(r"((?:^|://)[^/:]*:)(?!//).*@", re.DOTALL)
"""`user:password@`. The tools also accept it without a scheme and with an unescaped `@`."""
_URI_OPTION: Final = re.compile(r"(?<=[?&;])([^?&;=]+)=[^&]*")
_SECRET_OPTION: Final = re.compile(r"password|authMechanismProperties", re.IGNORECASE)


def without_passwords(argv: list[str]) -> list[str]:
    """Return a command line with every password redacted."""
    return [
        REDACTED if previous in _PASSWORD_FLAGS else _redact(argument)
        for previous, argument in zip(["", *argv], argv, strict=False)
    ]


def _redact(argument: str) -> str:
    name, equals, _ = argument.partition("=")
    if equals and name in _PASSWORD_FLAGS:
        return f"{name}={REDACTED}"
    if argument.startswith("-p") and argument != "-p":
        return f"-p{REDACTED}"
    # Options come first: an `@` in their values would be taken for the end of the user info.
    return _USER_INFO.sub(rf"\1{REDACTED}@", _URI_OPTION.sub(_redact_option, argument))


def _redact_option(option: re.Match[str]) -> str:
    return f"{option[1]}={REDACTED}" if _SECRET_OPTION.search(unquote(option[1])) else option[0]


def hide_passwords(argv: list[str]) -> None:
    """Rewrite the process title if it contains a password, which `ps` would show to every user."""
    redacted = without_passwords(argv)
    if redacted == argv:
        return
    optional.warn_if_absent("setproctitle")
    if not optional.absence("setproctitle"):
        libraries.setproctitle.setproctitle(" ".join(["psdb", *redacted]))
