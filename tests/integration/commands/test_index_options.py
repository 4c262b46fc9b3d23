"""The behavior that index options derive from their declarations."""

from __future__ import annotations

import pytest

from psdb_base.index_options import MUTABLE_FLAGS
from support.errors import code_of


@pytest.mark.parametrize("flag", MUTABLE_FLAGS)
def test_a_mutable_flag_is_validated_listed_and_changed(db, flag):
    assert code_of(db.c.create_index, "a", **{flag: "yes"}) == 14
    name = db.c.create_index("a", **{flag: True})
    assert db.c.index_information()[name][flag] is True
    db.command("collMod", "c", index={"name": name, flag: False})
    assert flag not in db.c.index_information()[name]


def test_preparing_a_unique_index_is_no_change(db):
    name = db.c.create_index("i", unique=True)
    change = {"name": name, "prepareUnique": True, "expireAfterSeconds": 133}
    db.command("collMod", "c", index=change)
    options = {"unique": True, "expireAfterSeconds": 133}
    assert db.c.index_information()[name] == {"v": 2, "key": [("i", 1)], **options}
    db.plain.create_index("i")
    assert code_of(db.command, "collMod", "plain", index=change) == 72
