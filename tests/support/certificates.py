"""TLS certificates for tests, issued by a throwaway certificate authority."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import trustme


@dataclass(frozen=True)
class Authority:
    """A certificate authority that writes its files to a directory."""

    folder: Path
    authority: trustme.CA

    @classmethod
    def new(cls, folder: Path, name: str = "ca") -> Authority:
        authority = trustme.CA()
        authority.cert_pem.write_to_path(folder / f"{name}.pem")
        return cls(folder, authority)

    @property
    def file(self) -> str:
        return str(self.folder / "ca.pem")

    def issue(self, name: str, *, unit: str) -> str:
        """Write a certificate and its private key to one PEM file, and return the path."""
        certificate = self.authority.issue_cert(
            "localhost",
            "127.0.0.1",
            common_name=name,
            organization_name="psdb tests",
            organization_unit_name=unit,
        )
        path = self.folder / f"{name}.pem"
        path.write_bytes(
            certificate.private_key_pem.bytes() + certificate.cert_chain_pems[0].bytes()
        )
        path.chmod(0o600)
        return str(path)
