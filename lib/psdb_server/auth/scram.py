"""Server-side SCRAM-SHA-1 and SCRAM-SHA-256 (RFC 5802, and the drivers' "Authentication" spec).

The server stores the keys that verify a proof, never the password. The client does the expensive
key derivation. To prevent user enumeration, an unknown user receives a normal challenge with a
stable salt and fails only at the proof.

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

from psdb_base import libraries
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

SHA_1: Final = "SCRAM-SHA-1"
SHA_256: Final = "SCRAM-SHA-256"
_NONCE_BYTES: Final = 24
_BAD_ESCAPE: Final = re.compile(r"=(?!2C|3D)")


class Mechanism(Struct, frozen=True):
    """The parameters of one SCRAM variant.

    Attributes:
        name: The SASL mechanism name.
        digest: The `hashlib` name of the hash function.
        salt_bytes: The salt length, which equals MongoDB's.
        parameter: The server parameter that sets the iteration count.
    """

    name: str
    digest: str
    salt_bytes: int
    parameter: str

    def hash(self, data: bytes) -> bytes:
        return hashlib.new(self.digest, data).digest()

    def mac(self, key: bytes, data: bytes) -> bytes:
        return hmac.digest(key, data, self.digest)


MECHANISMS: Final = {
    SHA_1: Mechanism(SHA_1, "sha1", 16, "scramIterationCount"),
    SHA_256: Mechanism(SHA_256, "sha256", 28, "scramSHA256IterationCount"),
}


def failed() -> MongoError:
    """Return the error for a failed login. It does not reveal the cause."""
    return MongoError(Code.AUTHENTICATION_FAILED, "Authentication failed.")


def prepared(mechanism: Mechanism, user: str, password: str, *, digested: bool = False) -> bytes:
    """Return the input of the key derivation. `digested` means the client already hashed it."""
    if mechanism.name == SHA_1:
        if digested:
            return password.encode()
        text = f"{user}:mongo:{password}".encode()
        return hashlib.md5(text, usedforsecurity=False).hexdigest().encode()  # as clients do
    try:
        normal: str = libraries.saslprep.saslprep(password)
    except ValueError:
        raise _not_normalized("U_STRINGPREP_PROHIBITED_ERROR") from None
    except IndexError:  # raised by pymongo if every character maps to nothing
        normal = ""
    if not normal:
        raise _not_normalized("U_STRING_NOT_TERMINATED_WARNING")
    return normal.encode()


def _not_normalized(reason: str) -> MongoError:
    return MongoError(50692, f"Error preflighting normalization: {reason}")


def credentials(
    mechanism: Mechanism, secret: bytes, iterations: int, secrets: Callable[[int], bytes]
) -> Document:
    """Derive the stored credentials from a prepared password."""
    salt = secrets(mechanism.salt_bytes)
    key = hashlib.pbkdf2_hmac(mechanism.digest, secret, salt, iterations)
    client_key = mechanism.mac(key, b"Client Key")
    return {
        "iterationCount": iterations,
        "salt": _text(salt),
        "storedKey": _text(mechanism.hash(client_key)),
        "serverKey": _text(mechanism.mac(key, b"Server Key")),
    }


def mock_credentials(mechanism: Mechanism, user: str, secret: bytes, iterations: int) -> Document:
    """Return credentials for an unknown user: stable for the name, and matching no proof."""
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
    """Return the user name in the client's first message."""
    return _parse_first_message(payload)[1]


def _parse_first_message(payload: bytes) -> tuple[str, str, str]:
    """Return the bare first message, the user name and the client's nonce."""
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
    """One SCRAM exchange, from the client's first message to the server's last."""

    def __init__(
        self, mechanism: Mechanism, stored: Document, payload: bytes, nonce: bytes
    ) -> None:
        self._mechanism = mechanism
        self._stored = stored
        bare, _user, client_nonce = _parse_first_message(payload)
        self._binding = b64encode(payload[: len(payload) - len(bare.encode())]).decode()
        self._nonce = client_nonce + _text(nonce)
        self.challenge = f"r={self._nonce},s={stored['salt']},i={stored['iterationCount']}"
        self._transcript = f"{bare},{self.challenge}"

    def finish(self, payload: bytes) -> bytes:
        """Verify the client's proof and return the server's. Raises AuthenticationFailed (18)."""
        without_proof, found, proof = payload.rpartition(b",p=")
        fields = dict(part.partition("=")[::2] for part in _decoded(without_proof).split(","))
        if not found or fields.get("r") != self._nonce or fields.get("c") != self._binding:
            raise failed()
        mechanism = self._mechanism
        auth_message = f"{self._transcript},{without_proof.decode()}".encode()
        stored_key = b64decode(self._stored["storedKey"])
        signature = mechanism.mac(stored_key or self._nonce.encode(), auth_message)
        try:
            client_proof = b64decode(proof, validate=True)
        except BinasciiError:
            raise failed() from None
        if len(client_proof) != len(signature):
            raise failed()
        client_key = bytes(a ^ b for a, b in zip(client_proof, signature, strict=True))
        if not hmac.compare_digest(mechanism.hash(client_key), stored_key):
            raise failed()
        server_signature = mechanism.mac(b64decode(self._stored["serverKey"]), auth_message)
        return b"v=" + b64encode(server_signature)


def _decoded(text: bytes) -> str:
    try:
        return text.decode()
    except UnicodeDecodeError:
        raise failed() from None


def new_nonce(secrets: Callable[[int], bytes]) -> bytes:
    return secrets(_NONCE_BYTES)
