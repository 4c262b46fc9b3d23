"""X.509 certificates: subject, issuer and expiry, and distinguished names in MongoDB's format.

The name of a user in `$external` is the subject of the certificate as OpenSSL prints it with
`-nameopt RFC2253`, for example `CN=ada,OU=staff,O=Example`.
"""

from __future__ import annotations

import warnings
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from psdb_base import libraries

if TYPE_CHECKING:
    from cryptography import x509

type Subject = list[list[tuple[str, str]]]
"""The relative distinguished names in certificate order, each a list of (attribute, value)."""
_SHORT_NAMES: Final = {
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.3": "mail",
    "0.9.2342.19200300.100.1.25": "DC",
    "1.2.840.113549.1.9.1": "emailAddress",
    "1.2.840.113549.1.9.2": "unstructuredName",
    "1.3.6.1.4.1.311.60.2.1.1": "jurisdictionL",
    "1.3.6.1.4.1.311.60.2.1.2": "jurisdictionST",
    "1.3.6.1.4.1.311.60.2.1.3": "jurisdictionC",
    "2.5.4.3": "CN",
    "2.5.4.4": "SN",
    "2.5.4.5": "serialNumber",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "street",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "2.5.4.12": "title",
    "2.5.4.13": "description",
    "2.5.4.15": "businessCategory",
    "2.5.4.16": "postalAddress",
    "2.5.4.17": "postalCode",
    "2.5.4.18": "postOfficeBox",
    "2.5.4.20": "telephoneNumber",
    "2.5.4.41": "name",
    "2.5.4.42": "GN",
    "2.5.4.43": "initials",
    "2.5.4.44": "generationQualifier",
    "2.5.4.46": "dnQualifier",
    "2.5.4.65": "pseudonym",
    "2.5.4.72": "role",
    "2.5.4.97": "organizationIdentifier",
}
"""OpenSSL's names of attributes. RFC 4514, which `cryptography` follows, names only nine."""
_ESCAPED: Final = frozenset(',+"\\<>;')
_MEMBERSHIP_ATTRIBUTES: Final = frozenset({"DC", "O", "OU"})


class Certificate(NamedTuple):
    subject: Subject
    issuer: Subject
    expires: datetime
    begins: datetime


def read_certificate(der: bytes) -> Certificate:
    """Parse a certificate in DER form. Raises ValueError if it is malformed."""
    # The library warns of certificates that OpenSSL has accepted, such as one with serial number 0.
    with warnings.catch_warnings(action="ignore"):
        try:
            parsed = libraries.x509.load_der_x509_certificate(der)
            subject, issuer = _subject(parsed.subject), _subject(parsed.issuer)
        except (libraries.x509.InvalidVersion, KeyError, TypeError) as error:
            raise ValueError(f"invalid certificate: {error}") from error
    return Certificate(subject, issuer, parsed.not_valid_after_utc, parsed.not_valid_before_utc)


def read_name(text: str) -> Subject:
    """Parse the result of `name_of`. Raises ValueError if it is not a distinguished name."""
    known = {name: libraries.x509.ObjectIdentifier(oid) for oid, name in _SHORT_NAMES.items()}
    return _subject(libraries.x509.Name.from_rfc4514_string(text, known))


def _subject(name: x509.Name) -> Subject:
    def pair(attribute: x509.NameAttribute[str | bytes]) -> tuple[str, str]:
        oid, value = attribute.oid.dotted_string, attribute.value
        return _SHORT_NAMES.get(oid, oid), value if isinstance(value, str) else f"#{value.hex()}"

    return [list(map(pair, part)) for part in name.rdns]


def name_of(subject: Subject) -> str:
    """Format a distinguished name. OpenSSL reverses the attributes within each part as well."""
    return ",".join(
        "+".join(f"{name}={_escaped(value)}" for name, value in reversed(part))
        for part in reversed(subject)
    )


def _escaped(value: str) -> str:
    escaped = "".join(map(_escaped_character, value))
    if value.endswith(" "):
        escaped = f"{escaped[:-1]}\\ "
    return f"\\{escaped}" if value.startswith((" ", "#")) and value != " " else escaped


def _escaped_character(character: str) -> str:
    if character in _ESCAPED:
        return f"\\{character}"
    if " " <= character <= "~":
        return character
    return "".join(f"\\{byte:02X}" for byte in character.encode())


def membership(subject: Subject) -> frozenset[tuple[str, str]]:
    """Return the attributes in which the certificates of one cluster's servers agree."""
    return frozenset(pair for part in subject for pair in part if pair[0] in _MEMBERSHIP_ATTRIBUTES)
