"""What PSDB reads in an X.509 certificate: whose it is, who vouches for it, until when it is good.

Python's `ssl` tells it of the other side's certificate only, and only of one that it has checked. A
name is written as MongoDB writes it, which is the name of the user in `$external` (RFC 2253, the
last part first): `CN=ada,OU=staff,O=Example`.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, NamedTuple, TypeAlias

Subject: TypeAlias = list[list[tuple[str, str]]]
"""The parts of a name as the certificate has them; most have one attribute."""

_SHORT_NAMES: Final = {
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
    "1.2.840.113549.1.9.1": "emailAddress",
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
}
_ENCODINGS: Final = {20: "latin-1", 28: "utf-32-be", 30: "utf-16-be"}
"""Of the kinds of text that are not UTF-8 or a part of it."""
_UTC_TIME: Final = 23
_VERSION: Final = 0xA0
_ESCAPED: Final = frozenset(',+"\\<>;')
_MEMBER: Final = frozenset({"DC", "O", "OU"})


class Certificate(NamedTuple):
    """Parts of a certificate.

    Attributes:
        subject: Whose it is.
        issuer: Who vouches for it.
        expires: When it ends.

    """

    subject: Subject
    issuer: Subject
    expires: datetime


def read_certificate(der: bytes) -> Certificate:
    """Read a certificate in its binary form; ValueError for what is none."""
    try:
        ((_, whole),) = _parts(der)
        (_, signed), *_rest = _parts(whole)
        fields = [part for part in _parts(signed) if part[0] != _VERSION]
        _number, _algorithm, (_, issuer), (_, validity), (_, subject), *_others = fields
        _begins, ends = _parts(validity)
        return Certificate(_subject(subject), _subject(issuer), _time(*ends))
    except (IndexError, UnicodeDecodeError) as error:
        raise ValueError("this is no certificate") from error


def _parts(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Cut DER into the tags and contents of its values."""
    at = 0
    while at < len(data):
        tag, size = data[at], data[at + 1]
        at += 2
        if size & 0x80:
            length = size & 0x7F
            size = int.from_bytes(data[at : at + length])
            at += length
        if at + size > len(data):
            raise ValueError("a value ends beyond the certificate")
        yield tag, data[at : at + size]
        at += size


def _subject(data: bytes) -> Subject:
    found: Subject = []
    for _, part in _parts(data):
        attributes = []
        for _, attribute in _parts(part):
            (_, identifier), (kind, text) = _parts(attribute)
            name = _identifier(identifier)
            attributes.append(
                (_SHORT_NAMES.get(name, name), text.decode(_ENCODINGS.get(kind, "utf-8")))
            )
        found.append(attributes)
    return found


def _identifier(data: bytes) -> str:
    """Return an object identifier as its numbers."""
    numbers, value = [data[0] // 40, data[0] % 40], 0
    for byte in data[1:]:
        value = value << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(value)
            value = 0
    return ".".join(map(str, numbers))


def _time(kind: int, data: bytes) -> datetime:
    text = data.decode()
    if kind == _UTC_TIME:  # two digits of the year: 1950 to 2049
        text = ("19" if text[0] >= "5" else "20") + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


def name_of(subject: Subject) -> str:
    """Write a name as one text."""
    return ",".join(
        "+".join(f"{name}={_escaped(value)}" for name, value in part) for part in reversed(subject)
    )


def _escaped(value: str) -> str:
    found = "".join(
        character
        if character < "\x80" and character not in _ESCAPED
        else f"\\{character}"
        if character < "\x80"
        else "".join(f"\\{byte:02X}" for byte in character.encode())
        for character in value
    )
    if value.endswith(" "):
        found = f"{found[:-1]}\\ "
    return f"\\{found}" if value.startswith((" ", "#")) and value != " " else found


def membership(subject: Subject) -> frozenset[tuple[str, str]]:
    """Return the organisation in a name: certificates that agree in it are of one cluster."""
    return frozenset(pair for part in subject for pair in part if pair[0] in _MEMBER)
