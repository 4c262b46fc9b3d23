"""Declarations of the commands that read and change settings."""

from __future__ import annotations

from typing import Final

from psdb_base.mongodb_versions import Version
from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import derived, on_cluster, on_collection
from psdb_server.declarations.model import Direct, control

COMMANDS: Final = (
    control(
        "getClusterParameter",
        "Return cluster parameters.",
        (Field("omitInFTDC", "bool"),),
        rule=on_cluster("getClusterParameter"),
        admin_only=True,
        strict=False,
    ),
    control(
        "getDefaultRWConcern",
        "Return the default read and write concerns.",
        (Field("inMemory", "bool"),),
        rule=on_cluster("getDefaultRWConcern"),
        admin_only=True,
    ),
    control(
        "getParameter",
        "Return server parameters.",
        rule=on_cluster("getParameter"),
        admin_only=True,
        strict=False,
        urgent=True,
    ),
    control(
        "planCacheClear",
        "Clear cached query plans.",
        rule=on_collection("planCacheWrite"),
        direct=Direct.DATA,
        target="collection",
        strict=False,
        has_expressions=True,
    ),
    control(
        "planCacheClearFilters",
        "Remove index filters.",
        rule=on_collection("planCacheIndexFilter"),
        direct=Direct.DATA,
        target="collection",
        strict=False,
        has_expressions=True,
    ),
    control(
        "planCacheListFilters",
        "List index filters.",
        rule=on_collection("planCacheIndexFilter"),
        direct=Direct.DATA,
        target="collection",
        strict=False,
    ),
    control(
        "planCacheSetFilter",
        "Set the indexes that queries of a shape may use.",
        rule=on_collection("planCacheIndexFilter"),
        direct=Direct.DATA,
        target="collection",
        strict=False,
        has_expressions=True,
    ),
    control(
        "profile",
        "Set a database's profiling level.",
        (Field("slowms", "int"), Field("sampleRate", "number"), Field("filter")),
        rule=derived("server_rules", "require_profile"),
        target="int",
    ),
    control(
        "removeQuerySettings",
        "Remove the settings of a query shape.",
        rule=on_cluster("querySettings"),
        since=Version.V8_0,
        admin_only=True,
        writes=True,
        write_concern=True,
    ),
    control(
        "setClusterParameter",
        "Set a cluster parameter.",
        rule=on_cluster("setClusterParameter"),
        admin_only=True,
        target="object",
        strict=False,
        writes=True,
    ),
    control(
        "setDefaultRWConcern",
        "Set the default read and write concerns.",
        (Field("defaultReadConcern", "object"), Field("defaultWriteConcern", "object")),
        rule=on_cluster("setDefaultRWConcern"),
        admin_only=True,
        writes=True,
        write_concern=True,
    ),
    control(
        "setFeatureCompatibilityVersion",
        "Set the feature compatibility version.",
        (Field("confirm", "safe bool"), Field("fromConfigServer", "safe bool")),
        rule=on_cluster("setFeatureCompatibilityVersion"),
        admin_only=True,
        target="text",
        writes=True,
        write_concern=True,
    ),
    control(
        "setParameter",
        "Change a server parameter.",
        rule=on_cluster("setParameter"),
        admin_only=True,
        strict=False,
        urgent=True,
    ),
    control(
        "setQuerySettings",
        "Set index hints or rejection for a query shape.",
        (Field("settings", "object", required=True),),
        rule=on_cluster("querySettings"),
        since=Version.V8_0,
        admin_only=True,
        writes=True,
        write_concern=True,
    ),
    control(
        "setUserWriteBlockMode",
        "Block or allow user writes.",
        (Field("global", "bool", required=True), Field("reason", "string")),
        rule=on_cluster("setUserWriteBlockMode"),
        admin_only=True,
        direct=Direct.REFUSED,
        writes=True,
        write_concern=True,
    ),
)
