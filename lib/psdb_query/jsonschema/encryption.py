"""The `$jsonSchema` keywords of client-side field level encryption.

Only a driver uses `algorithm` and `keyId`. A server checks their form, and that the values which
the driver sends are ciphertext.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.jsonschema import operands
from psdb_query.jsonschema.rules import Rule
from psdb_query.jsonschema.scalars import named_types

_ALGORITHMS: Final = (
    "AEAD_AES_256_CBC_HMAC_SHA_512-Deterministic",
    "AEAD_AES_256_CBC_HMAC_SHA_512-Random",
)
_SUBTYPE: Final = 6
_CIPHERTEXT: Final = (1, 2)
"""The first byte of the two algorithms' output. With 0, a value is a placeholder in plaintext."""
_ORIGINAL_TYPE_BYTE: Final = 17
"""The offset of the original type in an encrypted value, after the algorithm and the key UUID."""
_BY_NAME: Final = ("dependencies", "patternProperties", "properties")
_NESTED: Final = (
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "items",
    "not",
    "oneOf",
)


def encrypt_rule(spec: Document, keyword: str) -> Rule:
    """Compile `encrypt`, which requires an encrypted value, optionally of given original types."""
    options = _options(spec, keyword, ("algorithm", "bsonType", "keyId"))
    for other in ("bsonType", "type"):
        if other in spec:
            operands.invalid(keyword, f"cannot be used in conjunction with '{other}'")
    wanted = named_types(options, "bsonType") if "bsonType" in options else None

    def check(value: Any) -> bool:
        if value.__class__ is not Binary or value.subtype != _SUBTYPE:
            return False
        return wanted is None or (
            len(value) > _ORIGINAL_TYPE_BYTE
            and value[0] in _CIPHERTEXT
            and value[_ORIGINAL_TYPE_BYTE] in wanted
        )

    def explain(value: Any) -> Document:
        encrypted = value.__class__ is Binary and value.subtype == _SUBTYPE
        reason = "encrypted value has wrong type" if encrypted else "value was not encrypted"
        return {"reason": reason}

    return Rule(keyword, check, explain)


def check_metadata(spec: Document, keyword: str, _parse: object) -> None:
    """Validate `encryptMetadata`, which constrains no value."""
    if "encrypt" in spec:
        message = "Cannot specify both $jsonSchema keywords 'encrypt' and 'encryptMetadata'"
        raise MongoError(Code.FAILED_TO_PARSE, message)
    if not _options(spec, keyword, ("algorithm", "keyId")):
        operands.invalid(keyword, "cannot be an empty object ")


def _options(spec: Document, keyword: str, known: tuple[str, ...]) -> Document:
    options = operands.document(spec, keyword)
    for name, value in options.items():
        if name not in known:
            raise MongoError(40415, f"BSON field '{keyword}.{name}' is an unknown field.")
        if name == "algorithm" and value is not None:
            _check_algorithm(f"{keyword}.{name}", value)
        elif name == "keyId":
            _check_key_id(value)
    return options


def _check_algorithm(path: str, value: Any) -> None:
    if type(value) is not str:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{path}' is the wrong type '{type_name(value)}', expected type 'string'",
        )
    if value not in _ALGORITHMS:
        message = f"Enumeration value '{value}' for field '{path}' is not a valid value."
        raise MongoError(Code.BAD_VALUE, message)


def _check_key_id(value: Any) -> None:
    """Require a list of UUIDs, or a JSON Pointer (RFC 6901) to the field that names the key."""
    if type(value) is list:
        required = "Encryption schema 'keyId' array elements must have"
        for key in value:
            if not isinstance(key, bytes):
                raise MongoError(51088, f"{required} type BinData, found {type_name(key)}")
            if (subtype := getattr(key, "subtype", 0)) != UUID_SUBTYPE:
                raise MongoError(51084, f"{required} BinData type UUID, found {subtype}")
    elif type(value) is not str:
        expected = "Expected either string or array of UUID for EncryptSchemaKeyId"
        raise MongoError(51085, f"{expected}, found {type_name(value)}")
    elif not value:
        raise MongoError(51064, "Empty JSONPointers are not supported")
    elif not value.startswith("/"):
        raise MongoError(51065, "JSONPointer must start with a '/'")
    elif re.search(r"~(?![01])", value):
        raise MongoError(51063, "JSONPointer cannot contain unescaped ~ character")


def encrypting_schemas(query: Document) -> Iterator[Document]:
    """Yield the schemas in a filter, at any depth, that have one of the two keywords."""
    for name in ("$and", "$nor", "$or"):
        for clause in _documents(query.get(name)):
            yield from encrypting_schemas(clause)
    pending = _documents(query.get("$jsonSchema"))
    while pending:
        schema = pending.pop()
        if "encrypt" in schema or "encryptMetadata" in schema:
            yield schema
        for keyword, value in schema.items():
            if keyword in _NESTED:
                pending += _documents(value)
            elif keyword in _BY_NAME and type(value) is dict:
                pending += _documents(list(value.values()))


def _documents(value: Any) -> list[Document]:
    return [one for one in (value if type(value) is list else [value]) if type(one) is dict]
