"""Extraction of subject names from X.509 certificates."""

from __future__ import annotations

import contextlib
import shutil
import ssl
import subprocess

import pytest
import trustme
from cryptography import x509
from cryptography.x509.oid import NameOID
from hypothesis import given
from hypothesis import strategies as st

from psdb_base.identifiers import certificates
from psdb_base.identifiers.certificates import membership, name_of, read_certificate


def der(issued: trustme.LeafCert) -> bytes:
    return ssl.PEM_cert_to_DER_cert(issued.cert_chain_pems[0].bytes().decode())


@pytest.mark.parametrize(
    ("name", "written"),
    [
        ("ada", "ada"),
        ('ada, "the" first+ü #', '\\ada\\, \\"the\\" first\\+\\C3\\BC #'.removeprefix("\\")),
        ("#1 <a;b\\c>", "\\#1 \\<a\\;b\\\\c\\>"),
        (" ada ", "\\ ada\\ "),
        ("Ω", "\\CE\\A9"),
    ],
)
def test_names_as_mongodb_writes_them(name: str, written: str) -> None:
    issued = trustme.CA().issue_cert(
        "localhost", common_name=name, organization_name="psdb", organization_unit_name="staff"
    )
    found = read_certificate(der(issued))
    assert name_of(found.subject) == f"CN={written},OU=staff,O=psdb"
    assert membership(found.subject) == {("O", "psdb"), ("OU", "staff")}
    assert found.expires.year == 3000


def test_parts_with_several_attributes() -> None:
    attribute = x509.NameAttribute
    name = x509.Name(
        [
            x509.RelativeDistinguishedName([attribute(NameOID.DOMAIN_COMPONENT, "com")]),
            x509.RelativeDistinguishedName(
                [attribute(NameOID.COMMON_NAME, "ada"), attribute(NameOID.PSEUDONYM, "a")]
            ),
        ]
    )
    whole = read_certificate(_with_subject(name))
    assert name_of(whole.subject) == "CN=ada+pseudonym=a,DC=com"


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("openssl"), reason="the openssl command is not installed")
def test_names_equal_those_of_openssl() -> None:
    def part(oid: str, value: str = "ab") -> x509.NameAttribute:
        return x509.NameAttribute(x509.ObjectIdentifier(oid), value)

    several = [part("2.5.4.3", "m"), part("0.9.2342.19200300.100.1.1", "7"), part("2.5.4.4", "\t")]
    parts = [[part(oid)] for oid in certificates._SHORT_NAMES] + [several]
    certificate = _with_subject(x509.Name(map(x509.RelativeDistinguishedName, parts)))
    command = ["openssl", "x509", "-inform", "DER", "-noout", "-subject", "-nameopt", "RFC2253"]
    printed = subprocess.run(command, input=certificate, capture_output=True, check=True).stdout
    subject = read_certificate(certificate).subject
    assert f"subject={name_of(subject)}" == printed.decode().strip()
    assert list(map(set, certificates.read_name(name_of(subject)))) == list(map(set, subject))


def _with_subject(name: x509.Name) -> bytes:
    from datetime import UTC, datetime

    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    made = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=1,
        not_valid_before=datetime(2020, 1, 1, tzinfo=UTC),
        not_valid_after=datetime(2049, 1, 1, tzinfo=UTC),
    ).sign(key, hashes.SHA256())
    return made.public_bytes(serialization.Encoding.DER)


WHOLE = der(trustme.CA().issue_cert("localhost"))


@given(st.integers(0, len(WHOLE) - 1), st.binary(max_size=6), st.booleans())
def test_whatever_is_no_certificate_is_a_value_error(at: int, put: bytes, cut: bool) -> None:
    changed = WHOLE[:at] + put + (b"" if cut else WHOLE[at + len(put) :])
    with contextlib.suppress(ValueError):
        name_of(read_certificate(changed).subject)
