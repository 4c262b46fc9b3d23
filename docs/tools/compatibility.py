"""Write `docs/compatibility.md`, `docs/performance.md` and the figures that the README repeats.

    .venv/bin/python docs/generate.py            write all
    .venv/bin/python docs/generate.py --check    write nothing; exit 1 when one would change

The page of compatibility comes from the code's own tables and, where no table tells, from what a
running PSDB answers to `docs/probes.py`. `docs/catalog.json` holds the names that MongoDB 8.2
has; a name that is in a table and not in the catalog, or the other way round, ends this program.
Figures come from `bench/*.json` (`docs/performance.py`).
"""

# ruff: noqa: INP001 -- a folder of pages, no package

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "docs"), str(ROOT / "tests")]

PAGE: Final = ROOT / "docs/compatibility.md"
README: Final = ROOT / "README.md"
Answers = Mapping[str, Mapping[str, str | None]]

SECTIONS: Final = {
    "commands": "Commands",
    "query_operators": "Query operators",
    "projection": "Projections of find",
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
    "ops": "Running and looking inside",
}

PARTLY: Final[dict[str, dict[str, str]]] = {
    "stages": {
        "$rankFusion": "not on views",
        "$scoreFusion": "not on views",
        "$queryStats": "always empty, as with MongoDB's default `internalQueryStatsRateLimit` of 0",
    },
    "auth": {},
    "bson_types": {},
    "change_streams": {},
    "collection_options": {
        "indexOptionDefaults": "checked to be an object, then without effect",
        "storageEngine": "settings of MongoDB's engines are kept and shown, without effect",
    },
    "commands": {
        "setFeatureCompatibilityVersion": "kept and told; no feature depends on it",
        "setClusterParameter": "`defaultMaxTimeMS`, `changeStreamOptions`, `changeStreams`, "
        "`pauseMigrationsDuringMultiUpdates`",
        "collMod": "of an index: `hidden`, `expireAfterSeconds`, `prepareUnique`, `unique`",
        "analyzeShardKey": "on routers",
        "configureQueryAnalyzer": "on routers",
        "createSearchIndexes": "answers as a server without Atlas Search does",
        "dropSearchIndex": "answers as a server without Atlas Search does",
        "getParameter": "the parameters PSDB has",
        "setQuerySettings": "of `queryFramework` there is one, whatever is set",
        "setParameter": "the parameters PSDB has",
        "updateSearchIndex": "answers as a server without Atlas Search does",
    },
    "expressions": {"$meta": "`sortKey` in `find` only; `indexKey` not of multikey indexes"},
    "index_options": {
        "commitQuorum": "checked; each member of a set builds the index when it applies its entry",
        "storageEngine": "checked to be an object, then without effect",
    },
    "ops": {
        "configuration file and command line": "what PSDB honours; the rest is refused by name",
        "free-form getParameter / setParameter": "the parameters PSDB has",
        "serverStatus sections (connections, opcounters, mem, network, metrics, repl, locks, "
        "wiredTiger)": "those that mean something here",
        "hot backup ($backupCursor)": "`psdb backup`",
        "profiler levels 0-2 with slowms, sampleRate, filter": "on members; without `queryHash`, "
        "lock and CPU times",
        "shutdown, SIGTERM, quiesce mode": "`shutdown` and SIGTERM",
        "system.profile": "entries have an `_id`",
    },
    "read_preferences": {"hedged reads": "taken; one member is asked"},
    "replication": {
        "oplog (local.oplog.rs)": "an entry for each operation; `applyOps` for transactions only",
        "reconfig (one member at a time)": "not `force`",
    },
}
"""What is supported within limits, and the limits."""

BY_HAND: Final[dict[str, tuple[str, ...]]] = {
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
        "tags",
        "step-down and freeze",
        "flow control",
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
"""What is supported and stands in no table, since it is no name that a client sends."""

WHY: Final[dict[str, str]] = {
    "arbiters": "refused: they vote for data that they do not have",
    "chained replication": "every member replicates from the primary",
    "delayed members": "refused",
    "primary catch-up": "a new primary has every committed write",
    "replSetAbortPrimaryCatchUp": "refused: a new primary has nothing to catch up",
    "replSetMaintenance": "refused: hide the member instead",
    "replSetSyncFrom": "refused: every member replicates from the primary",
}
"""Why a name, or those of a group or section, are not there; nothing said: not written yet."""

OF_MEMBERS: Final = (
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
    "replSetReconfig",
    "replSetResizeOplog",
    "replSetStepDown",
    "shardingState",
    "top",
)
"""Commands that clients send to members, not to a router; MongoDB's router has none either."""

ON_SETS: Final = {
    "w:<n>": "as many members as the replica set has",
    "w:<tag>": "the modes of the replica set's `getLastErrorModes`",
}
"""What the default cluster, whose shard is one member, refuses, and a replica set has."""

REMOVED: Final = {
    "getFreeMonitoringStatus": "removed in MongoDB 7.0",
    "getLastError": "removed in MongoDB 5.1",
    "getnonce": "removed in MongoDB 4.0",
}
UNLISTED: Final = {
    "commands": (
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
"""Names of the tables that MongoDB's manual does not list: old spellings, internal ones."""


@dataclass
class Entry:
    """A name: `state` is yes, partly, no or beyond (MongoDB 8.2's community server)."""

    name: str
    state: str
    note: str = ""


@dataclass
class Section:
    """A section of the page, its entries by group."""

    title: str
    groups: dict[str, list[Entry]] = field(default_factory=dict)

    def of(self, *states: str) -> list[tuple[str, Entry]]:
        """Return (group, entry) of the entries in some states."""
        return [
            (group, entry)
            for group, entries in self.groups.items()
            for entry in entries
            if entry.state in states
        ]


def tables() -> dict[str, dict[str, bool]]:
    """Return for each section that has a table: name to whether the code has it."""
    from psdb_query.accumulators.table import ACCUMULATORS
    from psdb_query.expressions.table import OPERATORS, SYSTEM_VARIABLES
    from psdb_query.filters.parse import FIELD, PATHLESS
    from psdb_query.stages.table import STAGES
    from psdb_query.updates.table import MODIFIERS
    from psdb_query.windows.table import FUNCTIONS

    def there(table: Mapping[str, Any]) -> dict[str, bool]:
        return {name: row is not None for name, row in table.items()}

    variables = {f"$${name}": has for name, has in SYSTEM_VARIABLES.items()}
    return {
        "accumulators": there(ACCUMULATORS),
        "commands": commands(),
        "expressions": there(OPERATORS) | variables,
        "query_operators": there(PATHLESS) | there(FIELD),
        "stages": {name: row.module is not None for name, row in STAGES.items()},
        "update_operators": there(MODIFIERS),
        "window_operators": there(FUNCTIONS),
    }


def commands() -> dict[str, bool]:
    """Return the commands a client of a router can send, and whether they are answered."""
    from psdb_router.commands.routes import ROUTES
    from psdb_router.commands.table import ROUTER_COMMANDS
    from psdb_server.dispatch.command import ALIASES
    from psdb_shardsvr.commands.table import MEMBER_COMMANDS

    found = {name: row.run is not None for name, row in (MEMBER_COMMANDS | ROUTER_COMMANDS).items()}
    for name in ROUTES:
        row = MEMBER_COMMANDS.get(name)
        found[name] = row is not None and row.run is not None
    for name, row in MEMBER_COMMANDS.items():
        if row.run is not None and name not in ROUTES and name not in ROUTER_COMMANDS:
            found[name] = False
    found |= dict.fromkeys(OF_MEMBERS, True)
    return {
        name: has
        for name, has in found.items()
        if not name.startswith("_") and (name not in ALIASES or name in ALIASES.values())
    }


def build(answers: Answers) -> list[Section]:
    """Make all sections of the page from tables, answers and what is kept by hand."""
    catalog = json.loads((ROOT / "docs/catalog.json").read_text(encoding="utf-8"))
    known = tables()
    _check_names(catalog, known)
    sections = []
    for key, title in SECTIONS.items():
        listed, table = catalog[key], known.get(key)
        section = Section(title)
        for group, names in listed["groups"].items():
            section.groups[group] = [
                entry_of(key, group, name, table, answers.get(key, {})) for name in names
            ]
        section.groups["beyond"] = [
            Entry(name, "beyond", why or "") for name, why in listed["beyond"].items()
        ]
        if table is not None:
            inside = {name for names in listed["groups"].values() for name in names}
            section.groups["beyond"] += [
                Entry(name, "beyond", "newer than 8.2; supported")
                for name, has in table.items()
                if has
                and name not in inside
                and name not in listed["beyond"]
                and name not in UNLISTED.get(key, ())
                and not name.startswith("$_internal")
            ]
        sections.append(section)
    return sections


def entry_of(
    section: str,
    group: str,
    name: str,
    table: Mapping[str, bool] | None,
    answers: Mapping[str, str | None],
) -> Entry:
    """Decide on one name."""
    if name in REMOVED:
        return Entry(name, "beyond", REMOVED[name])
    if name in ON_SETS:
        return Entry(name, "partly", ON_SETS[name])
    refusal = answers.get(name)
    if refusal is not None:
        return Entry(name, "no", f"answer: {refusal}")
    if not _has(section, name, table, answers):
        return Entry(name, "no", WHY.get(name, WHY.get(group, WHY.get(section, ""))))
    note = PARTLY.get(section, {}).get(name)
    return Entry(name, "yes") if note is None else Entry(name, "partly", note)


def _has(
    section: str, name: str, table: Mapping[str, bool] | None, answers: Mapping[str, str | None]
) -> bool:
    if table is not None and name in table:
        return table[name]
    if name in answers:
        return True
    if section not in BY_HAND:
        raise SystemExit(f"{section}: no table and no probe says whether {name} is supported")
    return name in BY_HAND[section] or name in PARTLY.get(section, ())


def _check_names(catalog: Mapping[str, Any], known: Mapping[str, Mapping[str, bool]]) -> None:
    """End the program when a table has a name that nobody has listed, or a note is for none."""
    wrong = []
    for key, listed in catalog.items():
        names = [name for names in listed["groups"].values() for name in names]
        allowed = {*names, *listed["beyond"], *UNLISTED.get(key, ())}
        wrong += [
            f"{key}: {name} is in the code and not in docs/catalog.json"
            for name, has in known.get(key, {}).items()
            if name not in allowed
            and not name.startswith("$_internal")
            and not (has and key in ("accumulators", "window_operators"))
        ]
        noted = [*PARTLY.get(key, ()), *BY_HAND.get(key, ())]
        wrong += [
            f"{key}: a note on {name}, which docs/catalog.json does not have"
            for name in noted
            if name not in allowed
        ]
    if wrong:
        raise SystemExit("\n".join(wrong))


# The page.

HEAD: Final = """# Compatibility

What MongoDB 8.2's community server has, and what of it PSDB has. This page is written by
`docs/generate.py` from the tables in the code and from what a running `psdb up` answers; a test
compares them. Do not edit it.

- **supported**: behaves as MongoDB documents it; differences are bugs.
- **partly**: within the limits named.
- **not yet**: refused with a clear error, mostly 238 (NotImplemented).

To clients PSDB is MongoDB 8.2 (wire version 27). Programs written for 8.0 meet MongoDB's own
changes: other codes for some malformed commands, and a few that are refused now (`$sample` of size
0, a decimal `maxTimeMS` with a fraction, `$convert` between binary subtypes, unknown fields of
`buildInfo` and `fsync`). `rawData` is refused on time series, which PSDB keeps without buckets.

What was compared:

| with | how much | where |
|---|---|---|
| MongoDB's recorded answers to single commands \
| 40,491 on a member, 48 differ; a sample of 3,289 through a router over two shards \
| `tests/integration/behaviour`, with a reason for each that differs |
| the answers of MongoDB 8.0 and 8.3 to short sessions \
| 640 commands, on a member and through a router \
| `tests/integration/commands/answers.txt` |
| its codes for each kind of value in the fields of commands | 10,692 values \
| `tests/integration/commands/arguments.txt` |
| the drivers' own test suites | PyMongo's, file by file \
| [compatibility-suites.md](compatibility-suites.md) |

"""


def page(sections: Iterable[Section]) -> str:
    """Write the page."""
    sections = list(sections)
    lines = ["| | supported | partly | not yet |", "|---|---|---|---|"]
    for section in sections:
        counts = [len(section.of(state)) for state in ("yes", "partly", "no")]
        title = f"[{section.title}](#{_anchor(section.title)})"
        lines.append(f"| {title} | {' | '.join(map(str, counts))} |")
    text = HEAD + "\n".join(lines) + "\n"
    return text + "".join(_section_text(section) for section in sections)


def _anchor(title: str) -> str:
    kept = "".join(c for c in title.lower() if c.isalnum() or c in " -_")
    return kept.replace(" ", "-")


def _section_text(section: Section) -> str:
    parts = [f"\n## {section.title}\n"]
    yes = _by_group(section.of("yes"))
    if yes:
        parts.append(_table("group", "supported", yes))
    partly = [(code(entry.name), entry.note) for _group, entry in section.of("partly")]
    if partly:
        parts.append(_table("partly", "limits", partly))
    silent = [(group, entry) for group, entry in section.of("no") if not _answered(entry)]
    for note in dict.fromkeys(entry.note for _group, entry in silent):
        rows = _by_group([(group, entry) for group, entry in silent if entry.note == note])
        parts.append(_table("group", f"not yet{': ' if note else ''}{note}", rows))
    answered = [
        (code(entry.name), entry.note.removeprefix("answer: "))
        for _group, entry in section.of("no")
        if _answered(entry)
    ]
    if answered:
        parts.append(_table("not yet", "what PSDB answers", answered))
    beyond = [f"{code(entry.name)} ({entry.note})" for _group, entry in section.of("beyond")]
    if beyond:
        parts.append(f"Not of MongoDB 8.2's community server: {', '.join(beyond)}.\n")
    return "\n".join(parts)


def _answered(entry: Entry) -> bool:
    return entry.note.startswith("answer: ")


def _by_group(found: list[tuple[str, Entry]]) -> list[tuple[str, str]]:
    groups: dict[str, list[str]] = {}
    for group, entry in found:
        groups.setdefault(group, []).append(code(entry.name))
    return [(group, ", ".join(names)) for group, names in groups.items()]


def code(name: str) -> str:
    """Return a name as code; `|` would end a table's cell."""
    return f"`{name}`".replace("|", "\\|")


def _table(left: str, right: str, rows: list[tuple[str, str]]) -> str:
    body = "".join(f"| {first} | {second} |\n" for first, second in rows)
    return f"| {left} | {right} |\n|---|---|\n{body}"


# The program.


def ask_own_server() -> Answers:
    """Start a PSDB, ask the probes, stop it."""
    import probes
    from pymongo import MongoClient

    from support.servers import Server

    with (
        tempfile.TemporaryDirectory() as folder,
        Server.up(Path(folder) / "data") as server,
        MongoClient[Any](server.uri) as client,
    ):
        return probes.ask(client.psdb_probes)


def main(arguments: list[str] | None = None, ask: Callable[[], Answers] = ask_own_server) -> int:
    """Write or compare; return the exit code."""
    import performance

    parser = argparse.ArgumentParser(description="Write the generated pages.")
    parser.add_argument("--check", action="store_true", help="write nothing, compare")
    options = parser.parse_args(arguments)
    readme = README.read_text(encoding="utf-8")
    made = {
        PAGE: page(build(ask())),
        ROOT / "docs/performance.md": performance.page(),
        README: performance.with_headline(readme, performance.headline()),
    }
    old = [
        path
        for path, text in made.items()
        if not path.exists() or path.read_text(encoding="utf-8") != text
    ]
    for path in old:
        if options.check:
            sys.stderr.write(f"{path.relative_to(ROOT)} is old: run docs/generate.py\n")
        else:
            path.write_text(made[path], encoding="utf-8")
    return int(options.check and bool(old))


if __name__ == "__main__":
    sys.exit(main())
