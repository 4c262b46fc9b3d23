"""The TLS flags of a server."""

from __future__ import annotations

import argparse
from typing import Final

from psdb.launch.options.inheritance import Heirs, declaring
from psdb.launch.options.mongodb_options import BY_FLAG
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import UsageError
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


def declare(flags: Flags) -> None:
    add = declaring(flags)
    add(Heirs.ALL, "--tlsMode MODE", f"one of {', '.join(MODES)} (default: disabled)")
    add(Heirs.NONE, "--tlsOnNormalPorts", "same as --tlsMode=requireTLS")  # and passed on as that
    for flag, text in _VALUE_FLAGS.items():
        add(Heirs.ALL, f"--{flag} {'FILE' if flag.endswith('File') else 'TEXT'}", text)
    for flag, text in _SWITCHES.items():
        add(Heirs.ALL, f"--{flag}", text)
    text = f"how servers authenticate to each other: {', '.join(MEMBERSHIP)} (default: keyFile)"
    add(Heirs.ALL, "--clusterAuthMode MODE", text)


def tls_options(options: argparse.Namespace) -> TlsOptions | None:
    """Return a server's TLS settings, or None if TLS is disabled.

    Raises UsageError if the flags are inconsistent.
    """
    if options.tlsOnNormalPorts:
        if options.tlsMode not in (None, "requireTLS"):
            raise UsageError("--tlsOnNormalPorts cannot be used with --tlsMode")
        options.tlsMode = "requireTLS"
    mode = options.tlsMode or "disabled"
    if mode not in MODES:
        raise UsageError(f"unsupported value for tlsMode {mode}")
    membership = _membership(options, mode)
    if mode == "disabled":
        if any(getattr(options, flag) for flag in (*_VALUE_FLAGS, *_SWITCHES)):
            raise UsageError(
                "need to enable TLS via the sslMode/tlsMode flag when using TLS configuration "
                "parameters"
            )
        return None
    uses_system_ca = (options.parameters or {}).get("tlsUseSystemCA") == "true"
    if not options.tlsCAFile and not uses_system_ca:
        raise UsageError(
            "The use of TLS without specifying a chain of trust is no longer supported: "
            "--tlsMode requires --tlsCAFile"
        )
    if not options.tlsCertificateKeyFile:
        raise UsageError("need tlsCertificateKeyFile when TLS is enabled")
    withheld = (options.parameters or {}).get("tlsWithholdClientCertificate", "")
    withholds = withheld.lower() in ("1", "true")
    if withholds and membership in ("sendX509", "x509"):
        raise UsageError("tlsWithholdClientCertificate needs a key file, not X.509 membership")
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
        raise UsageError(
            "security.clusterAuthMode expects one of 'keyFile', 'sendKeyFile', 'sendX509', or "
            "'X509'"
        )
    if membership != "keyFile":
        if mode == "disabled":
            raise UsageError("need to enable TLS via the tlsMode flag")
        if membership != "sendKeyFile" and mode == "allowTLS":
            raise UsageError("cannot have x.509 cluster authentication in allowTLS mode")
    return membership


def _disabled_protocols(text: str | None) -> tuple[str, ...]:
    names = () if text in (None, "none") else tuple(name.strip() for name in str(text).split(","))
    for name in names:
        if name not in PROTOCOLS:
            raise UsageError(f"Unrecognized disabledProtocols '{name}'")
    return names


def as_document(options: argparse.Namespace) -> Document:
    """Return `net.tls` as `getCmdLineOpts` shows it."""
    document: Document = {} if options.tlsMode is None else {"mode": options.tlsMode}
    for flag in (*_VALUE_FLAGS, *_SWITCHES):
        if value := getattr(options, flag):
            name = BY_FLAG[f"--{flag}"].setting.removeprefix("net.tls.")
            document[name] = REDACTED if flag in KEY_PASSWORDS else value
    return document
