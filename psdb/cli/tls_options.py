"""Flags of TLS and of logins: those of servers, and those of the tools that connect to one."""

from __future__ import annotations

import argparse
import re
from typing import Any, Final

from psdb_base.values import Document
from psdb_world.tls import MEMBERSHIP, MODES, PROTOCOLS, TlsOptions

HIDDEN: Final = "<password>"
"""Stands for a password where a command line is shown."""
_FILES: Final = {
    "tlsCertificateKeyFile": ("certificateKeyFile", "this server's certificate, with its key"),
    "tlsCertificateKeyFilePassword": ("certificateKeyFilePassword", "the password of that key"),
    "tlsCAFile": ("CAFile", "certificates of who vouches for clients and other servers"),
    "tlsClusterCAFile": ("clusterCAFile", "the same for clients only"),
    "tlsClusterFile": ("clusterFile", "certificate and key to show to other servers"),
    "tlsClusterPassword": ("clusterPassword", "the password of that key"),
    "tlsCRLFile": ("CRLFile", "certificates that are good no longer"),
    "tlsDisabledProtocols": ("disabledProtocols", "versions not to speak, by comma"),
}
"""Flags with a value, their names in a configuration file below `net.tls`, and what they are."""
_SWITCHES: Final = {
    "tlsAllowConnectionsWithoutCertificates": (
        "allowConnectionsWithoutCertificates",
        "clients need no certificate",
    ),
    "tlsAllowInvalidCertificates": ("allowInvalidCertificates", "look at nobody's certificate"),
    "tlsAllowInvalidHostnames": (
        "allowInvalidHostnames",
        "other servers may have certificates of another name",
    ),
}
PASSWORDS: Final = ("tlsCertificateKeyFilePassword", "tlsClusterPassword")
_IN_STRING: Final = re.compile(r"(mongodb(?:\+srv)?://[^/@:]*:)[^/@]*@")
_SECRET: Final = frozenset({"-p", "--password", *(f"--{flag}" for flag in PASSWORDS)})
CONFIG_FLAGS: Final = {f"net.tls.{path}": f"--{flag}" for flag, (path, _) in _FILES.items()}
CONFIG_SWITCHES: Final = {f"net.tls.{path}": f"--{flag}" for flag, (path, _) in _SWITCHES.items()}


def add_server_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags of a server's certificates."""
    parser.add_argument(
        "--tlsMode", metavar="MODE", help=f"encrypt connections: {', '.join(MODES)} (disabled)"
    )
    for flag, (_, text) in _FILES.items():
        metavar = "FILE" if flag.endswith("File") else "TEXT"
        parser.add_argument(f"--{flag}", metavar=metavar, help=text)
    for flag, (_, text) in _SWITCHES.items():
        parser.add_argument(f"--{flag}", action="store_true", help=text)
    parser.add_argument(
        "--clusterAuthMode",
        metavar="MODE",
        help=f"how servers know each other: {', '.join(MEMBERSHIP)} (keyFile)",
    )


def tls_options(options: argparse.Namespace) -> TlsOptions | None:
    """Return what a command line says of TLS, None where nothing is encrypted.

    Raises:
        ValueError: It does not fit together.

    """
    mode = options.tlsMode or "disabled"
    if mode not in MODES:
        raise ValueError(f"unsupported value for tlsMode {mode}")
    membership = _membership(options, mode)
    if mode == "disabled":
        if any(getattr(options, flag) for flag in (*_FILES, *_SWITCHES)):
            raise ValueError(
                "need to enable TLS via the sslMode/tlsMode flag when using TLS configuration "
                "parameters"
            )
        return None
    trusting = (options.parameters or {}).get("tlsUseSystemCA") == "true"
    if not options.tlsCAFile and not trusting:
        raise ValueError(
            "The use of TLS without specifying a chain of trust is no longer supported: "
            "--tlsMode needs --tlsCAFile"
        )
    if not options.tlsCertificateKeyFile:
        raise ValueError("need tlsCertificateKeyFile when TLS is enabled")
    return TlsOptions(
        mode=mode,
        certificate_key_file=options.tlsCertificateKeyFile,
        password=options.tlsCertificateKeyFilePassword,
        ca_file=options.tlsCAFile,
        cluster_file=options.tlsClusterFile,
        cluster_password=options.tlsClusterPassword,
        cluster_ca_file=options.tlsClusterCAFile,
        crl_file=options.tlsCRLFile,
        without_certificates=options.tlsAllowConnectionsWithoutCertificates,
        invalid_certificates=options.tlsAllowInvalidCertificates,
        invalid_hostnames=options.tlsAllowInvalidHostnames,
        disabled_protocols=_disabled(options.tlsDisabledProtocols),
        membership=membership,
    )


def _membership(options: argparse.Namespace, mode: str) -> str:
    found = options.clusterAuthMode or "keyFile"
    membership = next((one for one in MEMBERSHIP if one.lower() == found.lower()), None)
    if membership is None:
        raise ValueError(
            "security.clusterAuthMode expects one of 'keyFile', 'sendKeyFile', 'sendX509', or "
            "'X509'"
        )
    if membership != "keyFile":
        if mode == "disabled":
            raise ValueError("need to enable TLS via the tlsMode flag")
        if membership != "sendKeyFile" and mode == "allowTLS":
            raise ValueError("cannot have x.509 cluster authentication in allowTLS mode")
    return membership


def _disabled(text: str | None) -> tuple[str, ...]:
    names = () if text in (None, "none") else tuple(name.strip() for name in str(text).split(","))
    for name in names:
        if name not in PROTOCOLS:
            raise ValueError(f"Unrecognized disabledProtocols '{name}'")
    return names


def arguments_of(options: argparse.Namespace) -> list[str]:
    """Return the flags again, for another process."""
    found: list[str] = []
    for flag in ("tlsMode", "clusterAuthMode", *_FILES):
        value = getattr(options, flag)
        if value is not None:
            found.append(f"--{flag}={value}")
    return found + [f"--{flag}" for flag in _SWITCHES if getattr(options, flag)]


def as_document(options: argparse.Namespace) -> Document:
    """Return `net.tls` as `getCmdLineOpts` shows it."""
    document: Document = {} if options.tlsMode is None else {"mode": options.tlsMode}
    for flag, (path, _) in (*_FILES.items(), *_SWITCHES.items()):
        value = getattr(options, flag)
        if value:
            document[path] = HIDDEN if flag in PASSWORDS else value
    return document


def without_passwords(argv: list[str]) -> list[str]:
    """Return a command line that may be shown."""
    shown: list[str] = []
    hidden = False
    for argument in argv:
        name, equals, _ = argument.partition("=")
        secret = name in _SECRET
        argument = _IN_STRING.sub(rf"\1{HIDDEN}@", argument)
        shown.append(HIDDEN if hidden else f"{name}={HIDDEN}" if secret and equals else argument)
        hidden = secret and not equals
    return shown


def hide_passwords(argv: list[str]) -> None:
    """Keep a password in this process's arguments from who lists the machine's processes."""
    shown = without_passwords(argv)
    if shown != argv:
        from setproctitle import setproctitle

        setproctitle(" ".join(["psdb", *shown]))


# -- tools -----------------------------------------------------------------------------------------

_TOOL_FILES: Final = {
    "tlsCAFile": "certificates of who vouches for the server",
    "tlsCertificateKeyFile": "certificate and key to show to it",
    "tlsCertificateKeyFilePassword": "the password of that key",
}
_TOOL_SWITCHES: Final = {
    "tls": "encrypt the connection",
    "tlsAllowInvalidCertificates": "do not look at the server's certificate",
    "tlsAllowInvalidHostnames": "the certificate may be of another name",
}
_LOGIN: Final = {
    "username": ("-u", "the user"),
    "password": ("-p", "the password; asked for where it is missing"),
    "authenticationDatabase": (None, "the database that knows the user (admin)"),
    "authenticationMechanism": (None, "how to log in, for example MONGODB-X509"),
}
_AS_ARGUMENT: Final = {
    "authenticationDatabase": "authSource",
    "authenticationMechanism": "authMechanism",
}


def add_tool_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags by which a tool connects and logs in."""
    for flag, (short, text) in _LOGIN.items():
        names = [f"--{flag}"] if short is None else [short, f"--{flag}"]
        parser.add_argument(*names, metavar="TEXT", help=text)
    for flag, text in _TOOL_FILES.items():
        parser.add_argument(f"--{flag}", metavar="FILE", help=text)
    for flag, text in _TOOL_SWITCHES.items():
        parser.add_argument(f"--{flag}", action="store_true", help=text)


def client_arguments(options: argparse.Namespace) -> dict[str, Any]:
    """Return what a driver's client is given beside the address; asks for a missing password."""
    found: dict[str, Any] = {}
    for flag in (*_LOGIN, *_TOOL_FILES, *_TOOL_SWITCHES):
        value = getattr(options, flag, None)
        if value:
            found[_AS_ARGUMENT.get(flag, flag)] = value
    if any(name.startswith("tls") for name in found):
        found["tls"] = True
    if "username" in found:
        found.setdefault("authSource", "admin")  # else the string's database would be asked
    if "username" in found and "password" not in found and "authMechanism" not in found:
        import getpass

        found["password"] = getpass.getpass(f"Password of {found['username']}: ")
    return found
