"""The page of supported features, generated from the code's tables and from a running server.

`catalog.json` lists the features of MongoDB 8.3. The status of each comes from a command or
operator table, from a probe (`probes.py`), or from `UNPROBED`. A name that is in a table and not in
the catalog is an error, so a new feature cannot go undocumented.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

CATALOG: Final = Path(__file__).with_name("catalog.json")
Answers = Mapping[str, Mapping[str, str | None]]
"""The probe results by section and feature: None for success, otherwise the error message."""

SECTIONS: Final = {
    "commands": "Commands",
    "query_operators": "Query operators",
    "projection": "Projections",
    "update_operators": "Update operators",
    "expressions": "Expressions",
    "stages": "Pipeline stages",
    "accumulators": "Accumulators of $group",
    "window_operators": "Window operators",
    "index_kinds": "Index kinds",
    "index_options": "Index options",
    "collection_options": "Collection options",
    "bson_types": "BSON types",
    "read_concerns": "Read concerns",
    "write_concerns": "Write concerns",
    "read_preferences": "Read preferences",
    "sessions_transactions": "Sessions and transactions",
    "change_streams": "Change streams",
    "sharding": "Sharding",
    "replication": "Replication",
    "auth": "Authentication and authorization",
    "ops": "Administration and diagnostics",
}

PARTIAL: Final[dict[str, dict[str, str]]] = {
    "stages": {
        "$rankFusion": "not on views of sharded collections",
        "$scoreFusion": "not on views of sharded collections",
        "$queryStats": "always empty, as with MongoDB's default `internalQueryStatsRateLimit` of 0",
    },
    "auth": {},
    "bson_types": {},
    "change_streams": {},
    "collection_options": {
        "indexOptionDefaults": "must be an object; has no effect",
        "storageEngine": "stored and reported; has no effect",
    },
    "commands": {
        "setFeatureCompatibilityVersion": "stored and reported, but disables no feature",
        "setClusterParameter": "`defaultMaxTimeMS`, `changeStreamOptions`, `changeStreams`, "
        "`pauseMigrationsDuringMultiUpdates`",
        "collMod": "index options: `hidden`, `expireAfterSeconds`, `prepareUnique`, `unique`",
        "analyzeShardKey": "routers only",
        "configureQueryAnalyzer": "routers only",
        "getParameter": "the [listed parameters](parameters.md) only",
        "setQuerySettings": "`queryFramework` has no effect",
        "setParameter": "the [listed parameters](parameters.md) only",
    },
    "expressions": {"$meta": "`indexKey` not for multikey indexes"},
    "index_options": {
        "commitQuorum": "validated; each member builds the index when it applies the log entry",
        "storageEngine": "must be an object; has no effect",
    },
    "ops": {
        "configuration file and command line": "unsupported options are rejected by name",
        "free-form getParameter / setParameter": "the [listed parameters](parameters.md) only",
        "serverStatus sections (connections, opcounters, mem, network, metrics, repl, locks, "
        "wiredTiger)": "the sections that apply to PSDB",
        "hot backup ($backupCursor)": "use `psdb backup`",
        "profiler levels 0-2 with slowms, sampleRate, filter": "members only; without `queryHash`, "
        "lock and CPU times",
        "shutdown, SIGTERM, quiesce mode": "`shutdown` and SIGTERM",
        "$queryStats": "always empty",
        "system.profile": "entries have an `_id`",
    },
    "read_preferences": {"hedged reads": "accepted; the read goes to one member"},
    "replication": {
        "oplog (local.oplog.rs)": "transactions and multi-document inserts and deletes are "
        "`applyOps` entries",
        "arbiters": "they [store recent writes](../guides/replica-sets.md#arbiters)",
        "flow control": "its parameters have no effect, because every write waits for a majority",
    },
}
"""The limits of partially supported features."""

UNPROBED: Final[dict[str, tuple[str, ...]]] = {
    "auth": (
        "SCRAM-SHA-256",
        "SCRAM-SHA-1",
        "MONGODB-X509",
        "keyFile / internal authentication",
        "enforced authorization",
        "localhost exception",
        "built-in database roles (read, readWrite, dbAdmin, userAdmin, dbOwner)",
        "built-in cluster roles (clusterAdmin, clusterManager, clusterMonitor, hostManager)",
        "all-database roles and root",
        "backup and restore roles",
        "user-defined roles",
        "authenticationRestrictions",
        "speculative authentication",
    ),
    "change_streams": (
        "insert",
        "update",
        "replace",
        "delete",
        "drop",
        "rename",
        "dropDatabase",
        "invalidate",
        "create",
        "createIndexes",
        "dropIndexes",
        "modify",
        "resumeAfter",
        "startAfter",
        "updateDescription.truncatedArrays",
        "disambiguatedPaths",
        "wallTime",
        "shardCollection",
        "reshardCollection",
        "refineCollectionShardKey",
        "postBatchResumeToken",
        "error label ResumableChangeStreamError",
    ),
    "ops": (
        "top",
        "lockInfo",
        "connPoolStats",
        "logRotate",
        "validate",
        "dbHash",
        "compact",
        "reIndex",
        "fsync and fsyncUnlock",
        "feature compatibility version",
        "currentOp",
        "killOp",
        "dbStats / collStats",
        "$indexStats",
        "slow query log",
        "log verbosity per component",
        "structured JSON log",
        "getLog global / startupWarnings",
        "explain queryPlanner",
        "explain executionStats",
        "explain allPlansExecution",
        "plan cache and its commands",
        "query settings",
        "journal / crash recovery",
        "TTL monitor",
        "GridFS",
        "mongodump / mongorestore work",
        "mongoexport / mongoimport work",
    ),
    "replication": (
        "primary election",
        "initial sync",
        "majority commit point",
        "rollback of divergent writes",
        "priority",
        "votes",
        "hidden members",
        "delayed members",
        "tags",
        "step-down and freeze",
        "reconfig (one member at a time)",
        "hello with hosts, setName, primary",
        "electionId / setVersion",
        "lastWrite",
        "streaming replication",
    ),
    "sessions_transactions": (
        "session time-out and reaping",
        "retryable reads",
        "retryable findAndModify",
        "snapshot isolation",
        "transactionLifetimeLimitSeconds",
        "UnknownTransactionCommitResult",
        "write conflicts (112, TransientTransactionError)",
        "multi-shard transactions",
        "coordinateCommitTransaction (two-phase commit)",
        "create collections and indexes in a transaction",
    ),
    "sharding": (
        "ranged shard key",
        "hashed shard key",
        "compound shard key",
        "compound hashed shard key",
        "shard key may be missing in a document",
        "unique index must hold the shard key",
        "unsharded collections on a primary shard",
        "updating a document's shard key value",
        "targeted reads and writes",
        "scatter-gather with merge sort",
        "$group split into shard and merge parts",
        "$lookup on sharded foreign collections",
        "shard versioning and stale-config retry",
        "updateOne/deleteOne without the shard key",
        "change streams over several shards",
        "transactions over several shards",
        "chunks and splitting",
        "chunk migration",
        "balancer",
        "balancing window",
        "zones",
        "movePrimary",
        "refine the shard key",
        "add and drain a shard",
        "orphan clean-up",
        "jumbo chunks",
        "resharding",
        "moveCollection / unshardCollection",
        "config shard",
        "config.shards",
        "config.databases",
        "config.collections",
        "config.chunks",
        "config.tags",
        "config.mongos",
        "config.changelog",
        "config.settings",
        "config.version",
    ),
}
"""Supported features that have neither a table row nor a probe."""

REASONS: Final[dict[str, str]] = {
    "chained replication": "every member replicates from the primary",
    "primary catch-up": "a new primary has every committed write",
    "replSetAbortPrimaryCatchUp": "a new primary has no catch-up phase",
    "replSetSyncFrom": "every member replicates from the primary",
}
"""The reason why a feature, group or section is unsupported by design."""

MEMBER_ONLY: Final = (
    "applyOps",
    "cleanupOrphaned",
    "cloneCollectionAsCapped",
    "compact",
    "dbHash",
    "lockInfo",
    "reIndex",
    "replSetFreeze",
    "replSetGetConfig",
    "replSetGetStatus",
    "replSetInitiate",
    "replSetMaintenance",
    "replSetReconfig",
    "replSetResizeOplog",
    "replSetStepDown",
    "replSetStepUp",
    "shardingState",
    "top",
)
"""Commands that only members accept, as in MongoDB."""

REPLICA_SET_ONLY: Final = {
    "w:<n>": "up to the number of data members",
    "w:<tag>": "the modes defined in `getLastErrorModes`",
}
"""Features that the probed one-member shard rejects and a larger replica set supports."""

REMOVED: Final = {
    "getFreeMonitoringStatus": "removed in MongoDB 7.0",
    "getLastError": "removed in MongoDB 5.1",
    "getnonce": "removed in MongoDB 4.0",
}
UNLISTED: Final = {
    "commands": (
        "psdbBackupStatus",
        "psdbBalancerStatus",
        "psdbHealth",
        "psdbRelay",
        "psdbRecoverStranded",
        "analyze",
        "coordinateCommitTransaction",
        "deleteIndexes",
        "features",
        "getDiagnosticData",
        "getShardVersion",
        "listSearchIndexes",
        "splitVector",
    ),
    "query_operators": ("$db", "$geoNear", "$id", "$ref", "$within"),
}
"""Legacy and internal names that are in the code's tables but not in MongoDB's manual."""


@dataclass
class Entry:
    """A feature. `state` is yes, partly, no, or beyond (outside the counted features)."""

    name: str
    state: str
    note: str = ""


@dataclass
class Section:
    """A section of the page, with its entries by group."""

    title: str
    groups: dict[str, list[Entry]] = field(default_factory=dict)

    def of(self, *states: str) -> list[tuple[str, Entry]]:
        """Return (group, entry) for each entry in one of the states."""
        return [
            (group, entry)
            for group, entries in self.groups.items()
            for entry in entries
            if entry.state in states
        ]


def tables() -> dict[str, dict[str, bool]]:
    """Return whether each name is implemented, for the sections that have a table."""
    from psdb_query.accumulators.table import ACCUMULATORS
    from psdb_query.expressions.table import OPERATORS, SYSTEM_VARIABLES
    from psdb_query.filters.parse import FIELD, PATHLESS
    from psdb_query.stages.table import STAGES
    from psdb_query.updates.table import MODIFIERS
    from psdb_query.windows.table import FUNCTIONS

    def implemented(table: Mapping[str, Any]) -> dict[str, bool]:
        return {name: row is not None for name, row in table.items()}

    variables = {f"$${name}": has for name, has in SYSTEM_VARIABLES.items()}
    return {
        "accumulators": implemented(ACCUMULATORS),
        "commands": commands(),
        "expressions": implemented(OPERATORS) | variables,
        "query_operators": implemented(PATHLESS) | implemented(FIELD),
        "stages": {name: row.module is not None for name, row in STAGES.items()},
        "update_operators": implemented(MODIFIERS),
        "window_operators": implemented(FUNCTIONS),
    }


def commands() -> dict[str, bool]:
    """Return whether each client command is implemented."""
    from psdb_router.commands.routes import ROUTES
    from psdb_router.commands.table import ROUTER_COMMANDS
    from psdb_server.declarations.table import ALIASES
    from psdb_shardsvr.commands.table import MEMBER_COMMANDS

    found = {
        name: row.run is not None for name, row in {**MEMBER_COMMANDS, **ROUTER_COMMANDS}.items()
    }
    for name in ROUTES:
        row = MEMBER_COMMANDS.get(name)
        found[name] = row is not None and row.run is not None
    for name, row in MEMBER_COMMANDS.items():
        if row.run is not None and name not in ROUTES and name not in ROUTER_COMMANDS:
            found[name] = False
    found |= dict.fromkeys(MEMBER_ONLY, True)
    return {
        name: has
        for name, has in found.items()
        if not name.startswith("_") and (name not in ALIASES or name in ALIASES.values())
    }


def build(answers: Answers) -> list[Section]:
    """Classify every feature of the catalog."""
    catalog = json.loads(CATALOG.read_text(encoding="utf-8"))
    known = tables()
    _check_names(catalog, known)
    sections = []
    for key, title in SECTIONS.items():
        listed, table = catalog[key], known.get(key)
        section = Section(title)
        for group, names in listed["groups"].items():
            section.groups[group] = [
                classify(key, group, name, table, answers.get(key, {})) for name in names
            ]
        section.groups["beyond"] = [
            Entry(name, "beyond", why or "") for name, why in listed["beyond"].items()
        ]
        if table is not None:
            inside = {name for names in listed["groups"].values() for name in names}
            section.groups["beyond"] += [
                Entry(name, "beyond", "newer than 8.3; supported")
                for name, has in table.items()
                if has
                and name not in inside
                and name not in listed["beyond"]
                and name not in UNLISTED.get(key, ())
                and not name.startswith("$_internal")
            ]
        sections.append(section)
    return sections


def classify(
    section: str,
    group: str,
    name: str,
    table: Mapping[str, bool] | None,
    answers: Mapping[str, str | None],
) -> Entry:
    if name in REMOVED:
        return Entry(name, "beyond", REMOVED[name])
    if name in REPLICA_SET_ONLY:
        return Entry(name, "partly", REPLICA_SET_ONLY[name])
    refusal = answers.get(name)
    if refusal is not None:
        return Entry(name, "no", f"fails with: {refusal}")
    if not _is_supported(section, name, table, answers):
        return Entry(name, "no", REASONS.get(name, REASONS.get(group, REASONS.get(section, ""))))
    note = PARTIAL.get(section, {}).get(name)
    return Entry(name, "yes") if note is None else Entry(name, "partly", note)


def _is_supported(
    section: str, name: str, table: Mapping[str, bool] | None, answers: Mapping[str, str | None]
) -> bool:
    if table is not None and name in table:
        return table[name]
    if name in answers:
        return True
    if section not in UNPROBED:
        raise SystemExit(f"{section}: no table and no probe says whether {name} is supported")
    return name in UNPROBED[section] or name in PARTIAL.get(section, ())


def _check_names(catalog: Mapping[str, Any], known: Mapping[str, Mapping[str, bool]]) -> None:
    """Exit if a table or a note has a name that the catalog lacks."""
    wrong = []
    for key, listed in catalog.items():
        names = [name for names in listed["groups"].values() for name in names]
        allowed = {*names, *listed["beyond"], *UNLISTED.get(key, ())}
        wrong += [
            f"{key}: {name} is in the code and not in catalog.json"
            for name, has in known.get(key, {}).items()
            if name not in allowed
            and not name.startswith("$_internal")
            and not (has and key in ("accumulators", "window_operators"))
        ]
        noted = [*PARTIAL.get(key, ()), *UNPROBED.get(key, ())]
        wrong += [
            f"{key}: a note on {name}, which catalog.json does not have"
            for name in noted
            if name not in allowed
        ]
    if wrong:
        raise SystemExit("\n".join(wrong))


HEAD: Final = """# Supported features

This page lists the features of MongoDB 8.3 Community Server, other than Queryable Encryption, and
their status in PSDB. `make docs`
generates it from the code and from a running server. See also
[Differences from MongoDB](differences.md), and the results of
[MongoDB's own tests](../internals/parity.md#mongodbs-own-tests).

- **Supported**: implemented. Any difference from MongoDB's behavior is a bug.
- **Partial**: implemented within the stated limits.
- **Unsupported**: not implemented. A request for it fails, usually with `NotImplemented (238)`.

"""


def page(sections: Iterable[Section]) -> str:
    sections = list(sections)
    lines = ["| Area | Supported | Partial | Unsupported |", "|---|---|---|---|"]
    for section in sections:
        counts = [len(section.of(state)) for state in ("yes", "partly", "no")]
        title = f"[{section.title}](#{_anchor(section.title)})"
        lines.append(f"| {title} | {' | '.join(map(str, counts))} |")
    text = HEAD + "\n".join(lines) + "\n"
    return text + "".join(_section_text(section) for section in sections)


def _anchor(title: str) -> str:
    kept = "".join(c for c in title.lower() if c.isalnum() or c in " -_")
    return kept.replace(" ", "-")


_SEARCH_NOTE = "[supported](search.md)"


def _section_text(section: Section) -> str:
    parts = [f"\n## {section.title}\n"]
    yes = _by_group(section.of("yes"))
    if len(yes) == 1:
        parts.append(f"Supported: {yes[0][1]}.\n")
    elif yes:
        parts.append(_table("Group", "Supported", yes))
    partly = [(code(entry.name), entry.note) for _group, entry in section.of("partly")]
    if partly:
        parts.append(_table("Partial", "Limits", partly))
    missing = [(code(entry.name), entry.note) for _group, entry in section.of("no")]
    if missing:
        parts.append(_table("Unsupported", "Note", missing))
    beyond = [entry for _group, entry in section.of("beyond")]
    if search := [code(entry.name) for entry in beyond if entry.note == _SEARCH_NOTE]:
        parts.append(f"Also supported, for [search](search.md): {', '.join(search)}.\n")
    if rest := [f"{code(one.name)} ({one.note})" for one in beyond if one.note != _SEARCH_NOTE]:
        parts.append(f"Not counted: {', '.join(rest)}.\n")
    return "\n".join(parts)


def _by_group(found: list[tuple[str, Entry]]) -> list[tuple[str, str]]:
    groups: dict[str, list[str]] = {}
    for group, entry in found:
        groups.setdefault(group, []).append(code(entry.name))
    return [(group, ", ".join(names)) for group, names in groups.items()]


def code(name: str) -> str:
    """Format a name as code, escaping `|` for use in a table cell."""
    return f"`{name}`".replace("|", "\\|")


def _table(left: str, right: str, rows: list[tuple[str, str]]) -> str:
    body = "".join(f"| {first} | {second} |\n" for first, second in rows)
    return f"| {left} | {right} |\n|---|---|\n{body}"
