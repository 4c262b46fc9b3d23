"""Every command says which privileges it needs."""

from __future__ import annotations

import pytest

from psdb_configsvr.commands.table import CONFIG_COMMANDS
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_server.auth.privileges import INTERNAL, NEEDS, On
from psdb_shardsvr.commands.table import MEMBER_COMMANDS

TABLES = {"config server": CONFIG_COMMANDS, "member": MEMBER_COMMANDS, "router": ROUTER_COMMANDS}
ACTIONS = """
    addShard analyze analyzeShardKey appendOplogNote applyOps bypassDocumentValidation
    changeCustomData changePassword checkMetadataConsistency cleanupOrphaned clearJumboFlag
    collMod collStats compact configureQueryAnalyzer connPoolStats convertToCapped
    createCollection createIndex createRole createSearchIndexes createUser dbHash dbStats
    dropCollection dropConnections dropDatabase dropIndex dropRole dropSearchIndex dropUser
    enableProfiler enableSharding find flushRouterConfig fsync getClusterParameter
    getCmdLineOpts getDefaultRWConcern getLog getParameter getShardMap getShardVersion
    grantRole hostInfo inprog insert internal invalidateUserCache killAnyCursor killAnySession
    killop listCollections listDatabases listIndexes listSearchIndexes listShards logRotate
    moveChunk moveCollection planCacheIndexFilter planCacheWrite querySettings reIndex
    refineCollectionShardKey remove removeShard replSetConfigure replSetGetConfig
    replSetGetStatus replSetResizeOplog replSetStateChange reshardCollection revokeRole
    rotateCertificates serverStatus setClusterParameter setDefaultRWConcern
    setFeatureCompatibilityVersion setParameter setUserWriteBlockMode shardingState shutdown
    splitChunk splitVector top transitionFromDedicatedConfigServer
    transitionToDedicatedConfigServer unlock unshardCollection update updateSearchIndex
    validate viewRole viewUser
"""
"""MongoDB's privilege actions, as far as a command needs them."""


@pytest.mark.parametrize("table", TABLES)
def test_every_row_says_what_it_needs(table: str) -> None:
    assert [name for name, row in TABLES[table].items() if row.needs is None] == []


def test_no_needs_are_told_of_commands_that_are_not_there() -> None:
    assert set(NEEDS) <= set().union(*TABLES.values())


def test_actions_are_mongodbs() -> None:
    assert {need.action for needs in NEEDS.values() for need in needs} == set(ACTIONS.split())


@pytest.mark.parametrize(
    ("name", "needs"),
    [
        ("find", {("find", On.COLLECTION)}),
        ("drop", {("dropCollection", On.COLLECTION)}),
        ("ping", set()),
        ("dropDatabase", {("dropDatabase", On.DATABASE)}),
        ("_shardsvrMoveRange", set(INTERNAL)),
        ("killOp", {("killop", On.OTHERS)}),
    ],
)
def test_needs_of_some(name: str, needs: set[tuple[str, On]]) -> None:
    assert set(MEMBER_COMMANDS[name].needs or ()) == needs
