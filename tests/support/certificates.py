"""Certificates for tests, made by an authority of their own that nobody else trusts."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import trustme


@dataclass(frozen=True)
class Authority:
    """Makes certificates in a folder."""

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
        """Make a certificate with its key in one file; return its path."""
        made = self.authority.issue_cert(
            "localhost",
            "127.0.0.1",
            common_name=name,
            organization_name="psdb tests",
            organization_unit_name=unit,
        )
        path = self.folder / f"{name}.pem"
        path.write_bytes(made.private_key_pem.bytes() + made.cert_chain_pems[0].bytes())
        path.chmod(0o600)
        return str(path)
