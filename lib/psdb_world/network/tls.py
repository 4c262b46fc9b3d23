"""TLS configuration: certificate loading, peer verification and X.509 cluster membership.

Certificates are loaded at startup and by `rotateCertificates`. Established connections keep the
certificates they were opened with.
"""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.identifiers.certificates import Certificate, Subject, membership, read_certificate

MODES: Final = ("disabled", "allowTLS", "preferTLS", "requireTLS")
MEMBERSHIP: Final = ("keyFile", "sendKeyFile", "sendX509", "x509")
PROTOCOLS: Final = {
    "TLS1_0": ssl.Options(0),
    "TLS1_1": ssl.Options(0),  # always disabled (RFC 8996)
    "TLS1_2": ssl.OP_NO_TLSv1_2,
    "TLS1_3": ssl.OP_NO_TLSv1_3,
}


class TlsError(Exception):
    """A certificate file is unusable. The message names the file and the reason."""


class TlsOptions(Struct, frozen=True):
    """A server's TLS settings, named after its command-line flags.

    Attributes:
        mode: One of `MODES`.
        certificate_key_file: The PEM file with the server's certificate and private key.
        password: The password of that key, or None if it is not encrypted.
        ca_file: The certificate authorities that verify peers.
        cluster_file: The certificate for outgoing connections. Defaults to `certificate_key_file`.
        cluster_password: The password of the key in `cluster_file`.
        cluster_ca_file: The authorities that verify incoming connections. Defaults to `ca_file`.
        crl_file: The certificate revocation list.
        without_certificates: Allow clients that present no certificate.
        invalid_certificates: Skip certificate validation.
        invalid_hostnames: Skip host name validation on outgoing connections.
        disabled_protocols: Keys of `PROTOCOLS`.
        membership: The cluster authentication mode, one of `MEMBERSHIP`.
        withholds_certificate: Present no certificate on outgoing connections.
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
    withholds_certificate: bool = False


class Tls:
    """A server's loaded certificates and SSL contexts.

    Attributes:
        certificate: The server's own certificate.
        loaded: That and the certificate for outgoing connections, by the path of their files.
        incoming: The context for accepted connections.
    """

    def __init__(self, options: TlsOptions) -> None:
        self.options = options
        self.certificate: Certificate
        self.loaded: dict[str, Certificate]
        self.incoming: ssl.SSLContext
        self._outgoing: ssl.SSLContext
        self._load()

    def rotate(self, now_ms: int) -> None:
        """Reload the files. Raises TlsError, and changes nothing, if one is unusable."""
        self.check_dates(now_ms)
        self._load()

    def check_dates(self, now_ms: int) -> None:
        """Raise TlsError if a certificate in the server's own files is not valid at this time."""
        for path in filter(None, (self.options.certificate_key_file, self.options.cluster_file)):
            found = _certificate(path)
            if not found.begins.timestamp() <= now_ms / 1000 <= found.expires.timestamp():
                raise TlsError(
                    f"the certificate in {path} is expired or not yet valid: it is valid from "
                    f"{found.begins} until {found.expires}"
                )

    def _load(self) -> None:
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
        incoming.sni_callback = _note_name
        key_file, password = options.certificate_key_file, options.password
        if options.cluster_file is not None:
            key_file, password = options.cluster_file, options.cluster_password
        outgoing = _context(options, ssl.PROTOCOL_TLS_CLIENT, key_file, password, options.ca_file)
        self.loaded = {key_file: _certificate(key_file), options.certificate_key_file: certificate}
        self.certificate, self.incoming, self._outgoing = certificate, incoming, outgoing

    def change(self, **options: str) -> None:
        """Change the TLS mode or the cluster authentication mode for new connections."""
        self.options = replace(self.options, **options)

    @property
    def outgoing(self) -> ssl.SSLContext | None:
        """The context for outgoing connections, or None if they are unencrypted."""
        return self._outgoing if self.options.mode in ("preferTLS", "requireTLS") else None

    @property
    def accepts_plaintext(self) -> bool:
        """Whether clients may connect without TLS."""
        return self.options.mode != "requireTLS"

    @property
    def sends_x509(self) -> bool:
        """Whether this server authenticates to other servers with its certificate."""
        return self.options.membership in ("sendX509", "x509")

    @property
    def accepts_key_file(self) -> bool:
        """Whether other servers may authenticate with the cluster's key file."""
        return self.options.membership != "x509"

    @property
    def accepts_x509(self) -> bool:
        """Whether other servers may authenticate with their certificates."""
        return self.options.membership != "keyFile"

    def is_member(self, subject: Subject) -> bool:
        """Return whether a certificate subject belongs to a server of this cluster."""
        cluster = membership(self.certificate.subject)
        return bool(cluster) and membership(subject) == cluster


def _note_name(connection: Any, name: str | None, _context: ssl.SSLContext) -> None:
    connection.indicated_name = name or ""


def indicated_name(transport: Any) -> str:
    """Return the host name that a client sent by Server Name Indication, or ""."""
    return getattr(transport.get_extra_info("ssl_object"), "indicated_name", "")


def keep_unread_data(transport: Any) -> None:
    """Make a paused TLS transport stop reading from its socket as soon as it holds any data.

    By default it reads ahead, and uvloop discards what it has not delivered when the stream ends.
    """
    if transport.get_extra_info("ssl_object") is not None:
        transport.set_read_buffer_limits(high=1, low=0)


def peer_certificate(transport: Any) -> Certificate | None:
    """Return the peer's verified certificate, or None if it has none."""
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
    options: TlsOptions, side: int, key_file: str, password: str | None, authorities: str | None
) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    for name in options.disabled_protocols:
        context.options |= PROTOCOLS[name]
    try:
        # Without a callback, OpenSSL would prompt for a password on the terminal.
        if side == ssl.PROTOCOL_TLS_SERVER or not options.withholds_certificate:
            context.load_cert_chain(key_file, password=lambda: password or "")
    except (OSError, ValueError) as error:
        raise TlsError(f"cannot use the certificate and key in {key_file}: {error}") from None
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
