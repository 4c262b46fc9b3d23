"""The `encrypt` keyword of validators. The codes are those of MongoDB 8.3."""

from __future__ import annotations

import pytest
from bson import Binary

from psdb_query.context import CompileContext
from psdb_query.filters import compile_filter
from psdb_query.stored_definitions import upgraded
from support.errors import code_of

CIPHERTEXT = Binary(b"\1" + bytes(16) + b"\2", 6)


def validator(**rule):
    return {"$jsonSchema": {"properties": {"ssn": rule}}}


@pytest.mark.parametrize("keyword", ["encrypt", "encryptMetadata"])
def test_malformed_options_are_refused_unless_they_are_stored(db, keyword):
    for options, code in (
        ({"algorithm": "AES"}, 2),
        ({"algorithm": 1}, 14),
        ({"keyId": ["abc"]}, 51088),
        ({"keyId": [b"abc"]}, 51084),
        ({"keyId": Binary(bytes(16), 4)}, 51085),
        ({"keyId": ""}, 51064),
        ({"keyId": "a"}, 51065),
        ({"keyId": "/a~2"}, 51063),
    ):
        spec = validator(**{keyword: options})
        assert code_of(db.command, "create", "c", validator=spec) == code
        stored = compile_filter(upgraded(spec), CompileContext())
        assert stored.matches({"ssn": CIPHERTEXT}, {})
        assert stored.matches({"ssn": "plain"}, {}) == (keyword != "encrypt")


@pytest.mark.parametrize(
    "lenient",
    [
        {"validationAction": "warn"},
        {"validationAction": "errorAndLog"},
        {"validationLevel": "moderate"},
    ],
)
def test_the_rule_cannot_be_weakened(db, lenient):
    spec = {"$or": [validator(items={"encrypt": {}})]}
    assert code_of(db.command, "create", "c", validator=spec, **lenient) == 224
    db.command("create", "c", validator=spec)
    assert code_of(db.command, "collMod", "c", **lenient) == 224
    db.command("create", "d", validator={"$jsonSchema": {"properties": {"encrypt": {}}}}, **lenient)
    assert code_of(db.command, "collMod", "d", validator=spec) == 224
    strict = {"validationAction": "error", "validationLevel": "strict"}
    assert code_of(db.command, "collMod", "d", validator=spec, **strict) == 224
    db.command("collMod", "d", **strict)
    db.command("collMod", "d", validator=spec)


def test_a_placeholder_is_not_ciphertext(db):
    db.command("create", "c", validator=validator(encrypt={"bsonType": "string"}))
    db.c.insert_one({"ssn": CIPHERTEXT})
    assert code_of(db.c.insert_one, {"ssn": Binary(b"\0" + CIPHERTEXT[1:], 6)}) == 121
