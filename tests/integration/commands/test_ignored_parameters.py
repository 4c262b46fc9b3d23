"""A parameter without effect is accepted and reported, at startup and at run time."""

from __future__ import annotations

import pytest

from psdb_server.mongodb_parameters import remove_unimplemented
from psdb_server.parameters import Parameters
from support.errors import code_of


@pytest.mark.parametrize(
    ("name", "value", "default"),
    [
        ("internalQueryMaxPushBytes", 2048576000, 104857600),
        ("internalLookupStageIntermediateDocumentMaxSizeBytes", 2048576000, 104857600),
        ("internalQueryFrameworkControl", "forceClassicEngine", "trySbeRestricted"),
        ("maxIndexBuildMemoryUsageMegabytes", 500, 200),
        ("internalDocumentSourceGroupMaxMemoryBytes", 2048576000, None),
        ("wiredTigerConcurrentReadTransactions", 64, None),
    ],
)
def test_the_notice_is_the_same_everywhere(db, member_db, name, value, default):
    (notice,) = remove_unimplemented(at_startup := {name: str(value)})
    assert notice.startswith(f"'{name}' has no effect: ")
    assert Parameters(at_startup).values.get(name, value) == value
    for admin in (db.client.admin, member_db.client.admin):
        reply = admin.command({"setParameter": 1, name: value})
        assert (reply["was"], reply["note"]) == (default, notice)
        admin.command({"setParameter": 1, name: reply["was"]})


def test_other_parameters_and_invalid_values_are_refused(db):
    command = db.client.admin.command
    assert code_of(command, "setParameter", internalQueryMaxPushBytes=0) == 2
    assert code_of(command, "setParameter", internalQueryFrameworkControl="x") == 2
    assert code_of(command, "setParameter", internalQueryIgnoreUnknownJSONSchemaKeywords=1) == 72
    assert "note" not in command("setParameter", notablescan=False)
