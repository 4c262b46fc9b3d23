"""TLS and credential flags of servers and tools."""

from __future__ import annotations

import argparse
import getpass
from typing import Any, Final

from psdb.launch.options.mongodb_options import BY_FLAG
from psdb.terminal.passwords import KEY_PASSWORDS, REDACTED
from psdb_base.documents.values import Document
from psdb_world.network.tls import MEMBERSHIP, MODES, PROTOCOLS, TlsOptions

_VALUE_FLAGS: Final = {
    "tlsCertificateKeyFile": "server certificate and private key (PEM)",
    "tlsCertificateKeyFilePassword": "password of the private key in --tlsCertificateKeyFile",
    "tlsCAFile": "CA certificates for validating clients and other servers (PEM)",
    "tlsClusterCAFile": "CA certificates for validating incoming connections "
    "(default: --tlsCAFile)",
    "tlsClusterFile": "certificate and key for connections to other servers "
    "(default: --tlsCertificateKeyFile)",
    "tlsClusterPassword": "password of the private key in --tlsClusterFile",
    "tlsCRLFile": "certificate revocation list (PEM)",
    "tlsDisabledProtocols": "comma-separated TLS versions to disable: TLS1_2, TLS1_3",
}
_SWITCHES: Final = {
    "tlsAllowConnectionsWithoutCertificates": "accept clients that present no certificate",
    "tlsAllowInvalidCertificates": "skip certificate validation (insecure)",
    "tlsAllowInvalidHostnames": "skip host name validation when connecting to other servers "
    "(insecure)",
}


def add_server_flags(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("TLS")
    group.add_argument(
        "--tlsMode", metavar="MODE", help=f"one of {', '.join(MODES)} (default: disabled)"
    )
    group.add_argument(
        "--tlsOnNormalPorts", action="store_true", help="same as --tlsMode=requireTLS"
    )
    for flag, text in _VALUE_FLAGS.items():
        group.add_argument(f"--{flag}", metavar=_metavar(flag), help=text)
    for flag, text in _SWITCHES.items():
        group.add_argument(f"--{flag}", action="store_true", help=text)
    group.add_argument(
        "--clusterAuthMode",
        metavar="MODE",
        help=f"how servers authenticate to each other: {', '.join(MEMBERSHIP)} (default: keyFile)",
    )


def _metavar(flag: str) -> str:
    return "FILE" if flag.endswith("File") else "TEXT"


def tls_options(options: argparse.Namespace) -> TlsOptions | None:
    """Return a server's TLS settings, or None if TLS is disabled.

    Raises ValueError if the flags are inconsistent.
    """
    if options.tlsOnNormalPorts:
        if options.tlsMode not in (None, "requireTLS"):
            raise ValueError("--tlsOnNormalPorts cannot be used with --tlsMode")
        options.tlsMode = "requireTLS"
    mode = options.tlsMode or "disabled"
    if mode not in MODES:
        raise ValueError(f"unsupported value for tlsMode {mode}")
    membership = _membership(options, mode)
    if mode == "disabled":
        if any(getattr(options, flag) for flag in (*_VALUE_FLAGS, *_SWITCHES)):
            raise ValueError(
                "need to enable TLS via the sslMode/tlsMode flag when using TLS configuration "
                "parameters"
            )
        return None
    uses_system_ca = (options.parameters or {}).get("tlsUseSystemCA") == "true"
    if not options.tlsCAFile and not uses_system_ca:
        raise ValueError(
            "The use of TLS without specifying a chain of trust is no longer supported: "
            "--tlsMode requires --tlsCAFile"
        )
    if not options.tlsCertificateKeyFile:
        raise ValueError("need tlsCertificateKeyFile when TLS is enabled")
    withheld = (options.parameters or {}).get("tlsWithholdClientCertificate", "")
    withholds = withheld.lower() in ("1", "true")
    if withholds and membership in ("sendX509", "x509"):
        raise ValueError("tlsWithholdClientCertificate needs a key file, not X.509 membership")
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
        disabled_protocols=_disabled_protocols(options.tlsDisabledProtocols),
        membership=membership,
        withholds_certificate=withholds,
    )


def _membership(options: argparse.Namespace, mode: str) -> str:
    requested = (options.clusterAuthMode or "keyFile").lower()
    membership = next((name for name in MEMBERSHIP if name.lower() == requested), None)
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


def _disabled_protocols(text: str | None) -> tuple[str, ...]:
    names = () if text in (None, "none") else tuple(name.strip() for name in str(text).split(","))
    for name in names:
        if name not in PROTOCOLS:
            raise ValueError(f"Unrecognized disabledProtocols '{name}'")
    return names


def arguments_of(options: argparse.Namespace) -> list[str]:
    """Return the TLS flags to pass to a child process."""
    arguments: list[str] = []
    for flag in ("tlsMode", "clusterAuthMode", *_VALUE_FLAGS):
        value = getattr(options, flag)
        if value is not None:
            arguments.append(f"--{flag}={value}")
    return arguments + [f"--{flag}" for flag in _SWITCHES if getattr(options, flag)]


def as_document(options: argparse.Namespace) -> Document:
    """Return `net.tls` as `getCmdLineOpts` shows it."""
    document: Document = {} if options.tlsMode is None else {"mode": options.tlsMode}
    for flag in (*_VALUE_FLAGS, *_SWITCHES):
        if value := getattr(options, flag):
            name = BY_FLAG[f"--{flag}"].setting.removeprefix("net.tls.")
            document[name] = REDACTED if flag in KEY_PASSWORDS else value
    return document


# -- tools -----------------------------------------------------------------------------------------

_TOOL_FILES: Final = {
    "tlsCAFile": "CA certificates for validating the server (PEM)",
    "tlsCertificateKeyFile": "client certificate and private key (PEM)",
    "tlsCertificateKeyFilePassword": "password of the client's private key",
}
_TOOL_SWITCHES: Final = {
    "tls": "connect with TLS",
    "tlsAllowInvalidCertificates": "skip certificate validation (insecure)",
    "tlsAllowInvalidHostnames": "skip host name validation (insecure)",
}
_LOGIN: Final = {
    "username": ("-u", "user name"),
    "password": ("-p", "password (default: prompt)"),
    "authenticationDatabase": (None, "database in which the user is defined (default: admin)"),
    "authenticationMechanism": (None, "authentication mechanism, such as MONGODB-X509"),
}
_DRIVER_NAMES: Final = {
    "authenticationDatabase": "authSource",
    "authenticationMechanism": "authMechanism",
}


def add_tool_flags(parser: argparse.ArgumentParser) -> None:
    """Add a tool's authentication and TLS flags."""
    group = parser.add_argument_group("authentication and TLS")
    for flag, (short, text) in _LOGIN.items():
        names = [f"--{flag}"] if short is None else [short, f"--{flag}"]
        nargs = "?" if flag == "password" else None  # a bare -p asks for it, as in mongosh
        group.add_argument(*names, nargs=nargs, metavar="TEXT", help=text)
    for flag, text in _TOOL_FILES.items():
        group.add_argument(f"--{flag}", metavar=_metavar(flag), help=text)
    for flag, text in _TOOL_SWITCHES.items():
        group.add_argument(f"--{flag}", action="store_true", help=text)


def client_arguments(options: argparse.Namespace) -> dict[str, Any]:
    """Return the `MongoClient` arguments for a tool's flags, prompting for a missing password."""
    arguments: dict[str, Any] = {}
    for flag in (*_LOGIN, *_TOOL_FILES, *_TOOL_SWITCHES):
        value = getattr(options, flag, None)
        if value:
            arguments[_DRIVER_NAMES.get(flag, flag)] = value
    if any(name.startswith("tls") for name in arguments):
        arguments["tls"] = True
    if "username" in arguments:
        arguments.setdefault("authSource", "admin")  # not the connection string's database
    if "username" in arguments and "password" not in arguments and "authMechanism" not in arguments:
        arguments["password"] = getpass.getpass(f"Password for {arguments['username']}: ")
    return arguments


def tool_flags(arguments: dict[str, Any]) -> list[str]:
    """Return the flags that give these `MongoClient` arguments, except the passwords."""
    flags = [flag for flag in (*_LOGIN, *_TOOL_FILES) if "password" not in flag.lower()]
    values = {flag: arguments.get(_DRIVER_NAMES.get(flag, flag)) for flag in flags}
    switches = [f"--{flag}" for flag in _TOOL_SWITCHES if arguments.get(flag)]
    return [f"--{flag}={value}" for flag, value in values.items() if value] + switches
