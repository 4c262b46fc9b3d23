"""Encrypted connections: which certificates are shown and asked for, and who is let in.

The certificates are read when a server starts and when `rotateCertificates` asks for it; open
connections keep those that they began with.
"""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.certificates import Certificate, Subject, membership, read_certificate

MODES: Final = ("disabled", "allowTLS", "preferTLS", "requireTLS")
MEMBERSHIP: Final = ("keyFile", "sendKeyFile", "sendX509", "x509")
PROTOCOLS: Final = {
    "TLS1_0": ssl.Options(0),
    "TLS1_1": ssl.Options(0),  # never spoken: RFC 8996
    "TLS1_2": ssl.OP_NO_TLSv1_2,
    "TLS1_3": ssl.OP_NO_TLSv1_3,
}


class TlsError(Exception):
    """Certificates cannot be used; the message says which file and why."""


class TlsOptions(Struct, frozen=True):
    """What a server is told of TLS; the names are those of its flags.

    Attributes:
        mode: One of `MODES`.
        certificate_key_file: The server's own certificate with its key.
        password: Of that key, None where it has none.
        ca_file: Who vouches for the others.
        cluster_file: What is shown to other servers, None for the same.
        cluster_password: Of that key.
        cluster_ca_file: Who vouches for clients, None for the same.
        crl_file: Certificates that are good no longer.
        without_certificates: Clients need none.
        invalid_certificates: Nobody's certificate is looked at.
        invalid_hostnames: Other servers may have another name than the one they are reached by.
        disabled_protocols: Names in `PROTOCOLS`.
        membership: How servers know each other, one of `MEMBERSHIP`.

    """

    mode: str
    certificate_key_file: str
    password: str | None
    ca_file: str | None
    cluster_file: str | None = None
    cluster_password: str | None = None
    cluster_ca_file: str | None = None
    crl_file: str | None = None
    without_certificates: bool = False
    invalid_certificates: bool = False
    invalid_hostnames: bool = False
    disabled_protocols: tuple[str, ...] = ()
    membership: str = "keyFile"


class Tls:
    """The certificates of a server, read from its files.

    Attributes:
        options: As given.
        certificate: The server's own.
        incoming: For connections that others open.

    """

    def __init__(self, options: TlsOptions) -> None:
        self.options = options
        self.certificate: Certificate
        self.incoming: ssl.SSLContext
        self._outgoing: ssl.SSLContext
        self.rotate()

    def rotate(self) -> None:
        """Read the files; TlsError, and all stays as it is, where one cannot be used."""
        options = self.options
        certificate = _certificate(options.certificate_key_file)
        incoming = _context(
            options,
            ssl.PROTOCOL_TLS_SERVER,
            options.certificate_key_file,
            options.password,
            options.cluster_ca_file or options.ca_file,
        )
        if options.without_certificates and not options.invalid_certificates:
            incoming.verify_mode = ssl.CERT_OPTIONAL
        shown, password = options.certificate_key_file, options.password
        if options.cluster_file is not None:
            shown, password = options.cluster_file, options.cluster_password
        outgoing = _context(options, ssl.PROTOCOL_TLS_CLIENT, shown, password, options.ca_file)
        self.certificate, self.incoming, self._outgoing = certificate, incoming, outgoing

    def change(self, **options: str) -> None:
        """Go on with another mode or membership; connections from now on are of it."""
        self.options = replace(self.options, **options)

    @property
    def outgoing(self) -> ssl.SSLContext | None:
        """For connections that this server opens to others, None where they are plain."""
        return self._outgoing if self.options.mode in ("preferTLS", "requireTLS") else None

    @property
    def takes_plain(self) -> bool:
        """Whether a client may do without."""
        return self.options.mode != "requireTLS"

    @property
    def shows_membership(self) -> bool:
        """Whether this server logs in to others by its certificate."""
        return self.options.membership in ("sendX509", "x509")

    @property
    def takes_keys(self) -> bool:
        """Whether other servers may log in by the cluster's key."""
        return self.options.membership != "x509"

    @property
    def takes_membership(self) -> bool:
        """Whether other servers may log in by theirs."""
        return self.options.membership != "keyFile"

    def is_member(self, subject: Subject) -> bool:
        """Tell whether a certificate is of a server of the same cluster."""
        own = membership(self.certificate.subject)
        return bool(own) and membership(subject) == own


def peer_certificate(transport: Any) -> Certificate | None:
    """Return the checked certificate of whoever is at the other end, None without one."""
    connection = transport.get_extra_info("ssl_object")
    if connection is None or connection.context.verify_mode is ssl.CERT_NONE:
        return None
    der = connection.getpeercert(binary_form=True)
    try:
        return None if der is None else read_certificate(der)
    except ValueError:  # OpenSSL is more lenient. The client can still use a password.
        return None


def _certificate(path: str) -> Certificate:
    """Read the first certificate of a PEM file."""
    begin, end = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"
    try:
        text = Path(path).read_text(encoding="ascii", errors="replace")
        _, found, rest = text.partition(begin)
        if not found:
            raise ValueError("it has none")
        return read_certificate(ssl.PEM_cert_to_DER_cert(f"{begin}{rest.partition(end)[0]}{end}"))
    except (OSError, ValueError) as error:
        raise TlsError(f"cannot read the certificate file {path}: {error}") from None


def _context(
    options: TlsOptions, side: int, shown: str, password: str | None, authorities: str | None
) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    for name in options.disabled_protocols:
        context.options |= PROTOCOLS[name]
    try:
        # Without a password OpenSSL would ask for one on the terminal.
        context.load_cert_chain(shown, password=lambda: password or "")
    except (OSError, ValueError) as error:
        raise TlsError(f"cannot use the certificate and key in {shown}: {error}") from None
    for path in (authorities, options.crl_file):
        if path is not None:
            try:
                context.load_verify_locations(path)
            except OSError as error:
                raise TlsError(f"cannot read certificates in {path}: {error}") from None
    if authorities is None:
        context.load_default_certs(
            ssl.Purpose.CLIENT_AUTH if side == ssl.PROTOCOL_TLS_SERVER else ssl.Purpose.SERVER_AUTH
        )
    if options.crl_file is not None:
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    context.check_hostname = side == ssl.PROTOCOL_TLS_CLIENT and not (
        options.invalid_hostnames or options.invalid_certificates
    )
    context.verify_mode = ssl.CERT_NONE if options.invalid_certificates else ssl.CERT_REQUIRED
    return context
