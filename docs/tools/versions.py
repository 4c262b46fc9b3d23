"""The page on `--mongodb-version`, with the features that the source's tables declare."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from psdb_base.former_behavior import Former, Restriction
from psdb_base.mongodb_versions import OLDEST, Version
from psdb_query.accumulators import table as accumulators
from psdb_query.expressions.core import find_operator
from psdb_query.expressions.table import OPERATORS
from psdb_query.older_versions import NEWER_OPERANDS, NEWER_OPTIONS, STABLE_SINCE
from psdb_query.stages.table import STAGES
from psdb_query.windows import table as windows
from psdb_server.auth.builtin_roles import ACTIONS_SINCE, ROLES_SINCE
from psdb_server.dispatch.older_versions import ADDITIONS, GENERIC


def _features() -> Iterator[tuple[Version, str, str]]:
    for command, rows in (*ADDITIONS.items(), ("any command", GENERIC)):
        for row in rows:
            yield row.since, "Fields" if row.path else "Commands", row.describe(command)
    for name, options in NEWER_OPTIONS.items():
        yield from ((row.since, "Stages", row.describe(name)) for row in options)
    yield from ((row.since, "Stages", name) for name, row in STAGES.items())
    # The text describes `$expr`, which readers would take for the query operator here.
    for name in sorted({*filter(OPERATORS.get, OPERATORS)} - {"$expr"}):
        yield find_operator(name).since, "Expressions", name
    for name, (_, operands) in NEWER_OPERANDS.items():
        yield from ((since, "Operands", f"{name} with {each}") for each, since in operands.items())
    for kind, names in (
        ("Privilege actions", ACTIONS_SINCE),
        ("Roles", ROLES_SINCE),
        ("With `apiStrict`", STABLE_SINCE),
    ):
        yield from ((since, kind, name) for name, since in sorted(names.items()))
    for kind, table in (("Accumulators", accumulators), ("Window functions", windows)):
        yield from ((since, kind, name) for name, since in table.SINCE.items())


def page() -> str:
    groups = defaultdict(list)
    for since, kind, name in _features():
        if since > OLDEST:
            groups[since, kind].append(
                f"`{name.replace(' with ', '` with `')}`".replace("`any command`", "any command")
            )
    rows = [f"| {since} | {kind} | {', '.join(names)} |" for (since, kind), names in groups.items()]
    template = Path(__file__).with_name("versions.md.in").read_text(encoding="utf-8")
    for mark, table in (("@ANSWERS@", Former), ("@RESTRICTIONS@", Restriction)):
        lines = [f"| {row.changed_in} | {row.description} |" for row in table]
        template = template.replace(mark, "\n".join(lines))
    return template.replace("@FEATURES@", "\n".join(sorted(rows)))
