"""TLS certificates for tests, issued by a throwaway certificate authority."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import trustme
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from psdb_base.identifiers.certificates import _SHORT_NAMES


@dataclass(frozen=True)
class Authority:
    """A certificate authority that writes its files to a directory."""

    directory: Path
    authority: trustme.CA

    @classmethod
    def new(cls, directory: Path, name: str = "ca") -> Authority:
        authority = trustme.CA()
        authority.cert_pem.write_to_path(directory / f"{name}.pem")
        return cls(directory, authority)

    @property
    def file(self) -> str:
        return str(self.directory / "ca.pem")

    def issue(self, name: str, *, unit: str, **dates) -> str:
        """Write a certificate and its private key to one PEM file, and return the path."""
        certificate = self.authority.issue_cert(
            "localhost",
            "127.0.0.1",
            common_name=name,
            organization_name="psdb tests",
            organization_unit_name=unit,
            **dates,
        )
        path = self.directory / f"{name}.pem"
        path.write_bytes(
            certificate.private_key_pem.bytes() + certificate.cert_chain_pems[0].bytes()
        )
        path.chmod(0o600)
        return str(path)

    def restrict_to_servers(self, name: str) -> None:
        """Replace a certificate by one whose extended key usage is only `serverAuth`."""
        path = self.directory / f"{name}.pem"
        old = x509.load_pem_x509_certificate(pem := path.read_bytes())
        dates = old.not_valid_before_utc, old.not_valid_after_utc
        builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), 3, *dates)
        usage = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
        for one in old.extensions:
            builder = builder.add_extension(
                usage if one.oid == usage.oid else one.value, one.critical
            )
        key = load_pem_private_key(self.authority.private_key_pem.bytes(), None)
        new = builder.sign(key, SHA256()).public_bytes(Encoding.PEM)
        path.write_bytes(pem.replace(old.public_bytes(Encoding.PEM), new))

    def issue_for(self, name: str, subject: str) -> None:
        """Like `issue`, for a client certificate with any subject, as OpenSSL prints it."""
        names = {short: x509.ObjectIdentifier(oid) for oid, short in _SHORT_NAMES.items()}
        issuer = x509.load_pem_x509_certificate(self.authority.cert_pem.bytes())
        key_pem = self.authority.private_key_pem.bytes()
        key = load_pem_private_key(key_pem, None)
        certificate = (
            x509.CertificateBuilder(
                issuer_name=issuer.subject,
                subject_name=x509.Name.from_rfc4514_string(subject, names),
                public_key=key.public_key(),
                serial_number=2,
                not_valid_before=issuer.not_valid_before_utc,
                not_valid_after=issuer.not_valid_after_utc,
            )
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False
            )
            .sign(key, SHA256())
        )
        (self.directory / f"{name}.pem").write_bytes(
            key_pem + certificate.public_bytes(Encoding.PEM)
        )
