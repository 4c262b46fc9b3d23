"""SCRAM-SHA-1 and SCRAM-SHA-256, the server's side (RFC 5802, drivers' "Authentication").

The server keeps what it needs to check a proof, not the password: deriving the key from it is the
client's work. A user that does not exist is answered like one that does, with a salt that stays the
same for the name, and fails with the proof: nobody learns who is there.

    → n,,n=user,r=a                                   a, b: nonces of client and server
    ← r=ab,s=salt,i=iterations
    → c=biws,r=ab,p=proof
    ← v=signature
"""

from __future__ import annotations

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from binascii import Error as BinasciiError
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document

SHA_1: Final = "SCRAM-SHA-1"
SHA_256: Final = "SCRAM-SHA-256"
_NONCE_BYTES: Final = 24
_BAD_ESCAPE: Final = re.compile(r"=(?!2C|3D)")


class Mechanism(Struct, frozen=True):
    """What differs between the two.

    Attributes:
        name: As clients ask for it.
        digest: The hash's name.
        salt_bytes: As long a salt as MongoDB's own.
        parameter: Names the server parameter that tells the iterations.

    """

    name: str
    digest: str
    salt_bytes: int
    parameter: str

    def hash(self, data: bytes) -> bytes:
        """Return the hash of some bytes."""
        return hashlib.new(self.digest, data).digest()

    def mac(self, key: bytes, data: bytes) -> bytes:
        """Return the keyed hash of some bytes."""
        return hmac.digest(key, data, self.digest)


MECHANISMS: Final = {
    SHA_1: Mechanism(SHA_1, "sha1", 16, "scramIterationCount"),
    SHA_256: Mechanism(SHA_256, "sha256", 28, "scramSHA256IterationCount"),
}


def failed() -> MongoError:
    """Return the error of every login that fails, whatever the cause."""
    return MongoError(Code.AUTHENTICATION_FAILED, "Authentication failed.")


def prepared(mechanism: Mechanism, user: str, password: str, *, digested: bool = False) -> bytes:
    """Return what the key is derived from; `digested` says that a client has hashed it."""
    if mechanism.name == SHA_1:
        if digested:
            return password.encode()
        text = f"{user}:mongo:{password}".encode()
        return hashlib.md5(text, usedforsecurity=False).hexdigest().encode()  # as clients do
    from pymongo.saslprep import saslprep

    try:
        normal: str = saslprep(password)
    except ValueError:
        raise _not_normalized("U_STRINGPREP_PROHIBITED_ERROR") from None
    except IndexError:  # pymongo's, when every character is mapped to nothing
        normal = ""
    if not normal:
        raise _not_normalized("U_STRING_NOT_TERMINATED_WARNING")
    return normal.encode()


def _not_normalized(reason: str) -> MongoError:
    return MongoError(50692, f"Error preflighting normalization: {reason}")


def credentials(
    mechanism: Mechanism, secret: bytes, iterations: int, secrets: Callable[[int], bytes]
) -> Document:
    """Return what is stored of a password."""
    salt = secrets(mechanism.salt_bytes)
    key = hashlib.pbkdf2_hmac(mechanism.digest, secret, salt, iterations)
    client_key = mechanism.mac(key, b"Client Key")
    return {
        "iterationCount": iterations,
        "salt": _text(salt),
        "storedKey": _text(mechanism.hash(client_key)),
        "serverKey": _text(mechanism.mac(key, b"Server Key")),
    }


def nobody(mechanism: Mechanism, user: str, secret: bytes, iterations: int) -> Document:
    """Return credentials that no proof fits, always the same for a name."""
    salt = hmac.digest(secret, user.encode(), "sha256")[: mechanism.salt_bytes]
    return {
        "iterationCount": iterations,
        "salt": _text(salt.ljust(mechanism.salt_bytes, b"\0")),
        "storedKey": "",
        "serverKey": "",
    }


def _text(data: bytes) -> str:
    return b64encode(data).decode()


def user_of(payload: bytes) -> str:
    """Return the name in a client's first message."""
    return _first(payload)[1]


def _first(payload: bytes) -> tuple[str, str, str]:
    """Return the bare first message, the user's name and the client's nonce."""
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        raise failed() from None
    binding, _, rest = text.partition(",")
    authorization, _, bare = rest.partition(",")
    name, _, nonce = bare.partition(",")
    if binding not in ("n", "y") or (authorization and not authorization.startswith("a=")):
        raise failed()
    if not name.startswith("n=") or not nonce.startswith("r=") or len(nonce) <= len("r="):
        raise failed()
    # RFC 5802, section 5.1: only two escapes exist, and a user may act as no other user.
    if _BAD_ESCAPE.search(name, 2) or authorization[2:] not in ("", name[2:]):
        raise failed()
    return bare, name[2:].replace("=2C", ",").replace("=3D", "="), nonce[2:].split(",")[0]


class Conversation:
    """One login, from the client's first message to the server's last."""

    def __init__(
        self, mechanism: Mechanism, stored: Document, payload: bytes, nonce: bytes
    ) -> None:
        self._mechanism = mechanism
        self._stored = stored
        bare, _user, theirs = _first(payload)
        self._binding = b64encode(payload[: len(payload) - len(bare.encode())]).decode()
        self._nonce = theirs + _text(nonce)
        self.challenge = f"r={self._nonce},s={stored['salt']},i={stored['iterationCount']}"
        self._said = f"{bare},{self.challenge}"

    def finish(self, payload: bytes) -> bytes:
        """Check the client's proof; return the server's; 18 where it does not fit."""
        without_proof, found, proof = payload.rpartition(b",p=")
        fields = dict(part.partition("=")[::2] for part in _decoded(without_proof).split(","))
        if not found or fields.get("r") != self._nonce or fields.get("c") != self._binding:
            raise failed()
        mechanism = self._mechanism
        said = f"{self._said},{without_proof.decode()}".encode()
        stored_key = b64decode(self._stored["storedKey"])
        signature = mechanism.mac(stored_key or self._nonce.encode(), said)
        try:
            sealed = b64decode(proof, validate=True)
        except BinasciiError:
            raise failed() from None
        if len(sealed) != len(signature):
            raise failed()
        client_key = bytes(a ^ b for a, b in zip(sealed, signature, strict=True))
        if not hmac.compare_digest(mechanism.hash(client_key), stored_key):
            raise failed()
        own = mechanism.mac(b64decode(self._stored["serverKey"]), said)
        return b"v=" + b64encode(own)


def _decoded(text: bytes) -> str:
    try:
        return text.decode()
    except UnicodeDecodeError:
        raise failed() from None


def new_nonce(secrets: Callable[[int], bytes]) -> bytes:
    """Return a nonce of the system's source of secrets."""
    return secrets(_NONCE_BYTES)
