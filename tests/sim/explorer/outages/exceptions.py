"""The table of requests that an outage stops although their data is available, as on MongoDB.

`test_exceptions.py` produces each of them on a MongoDB cluster. Add no row without such a test.
"""

from __future__ import annotations

from sim.explorer.dataset import MAIN
from sim.explorer.deployments import CONFIG
from sim.explorer.steps import DB


def _runs(case, *names):
    return any(step.name in names for step in case.steps)


def change_stream(case, needs):
    """A change stream needs every shard, and returns no events without a config primary."""
    return _runs(case, "getMore")


def statistics_of_database(case, needs):
    """`dbStats` asks every shard."""
    return case.part != CONFIG and _runs(case, "dbStats")


def catalog_change(case, needs):
    """A change of a collection needs the config primary, unless it builds or finds an index."""
    is_indexing = case.request.startswith("createIndexes")
    is_new = case.request != "createIndexes-existing" and any(map(needs.is_sharded, needs.used))
    return case.part == CONFIG and bool(needs.redefined) and (is_new or not is_indexing)


def merge_without_catalog(case, needs):
    """`$merge` reloads the shard key of its target, and so needs one config server."""
    is_merge = any("$merge" in stage for s in case.steps for stage in s.command.get("pipeline", ()))
    return is_merge and (case.part, case.outage) == (CONFIG, "stopped")


def drop_or_rename(case, needs):
    """Dropping a database, or dropping or renaming a sharded collection, involves every shard."""
    is_sharded = any(map(needs.is_sharded, needs.redefined))
    is_replaced = is_sharded and _runs(case, "drop", "renameCollection", "aggregate")
    return is_replaced or _runs(case, "dropDatabase")


def unfinished_drop(case, needs):
    """An unfinished drop holds back the writes to its collection or database."""
    changed = needs.written | needs.redefined
    if case.stalled == "recreate":
        return (DB, MAIN) in changed
    return case.stalled == "recreate-database" and any(db == DB for db, _ in changed)


def unfinished_move(case, needs):
    """`movePrimary` holds back the changes to what it copies, and to its database's catalog."""
    copied = {each for each in needs.written if not needs.is_sharded(each)} | needs.redefined
    return case.stalled == "movePrimary" and any(db == DB for db, _ in copied)


def queued_catalog_change(case, needs):
    """The catalog changes of one collection run one after another."""
    return case.stalled not in ("none", "commit") and (DB, MAIN) in needs.redefined


ROWS = (
    change_stream,
    statistics_of_database,
    catalog_change,
    merge_without_catalog,
    drop_or_rename,
    unfinished_drop,
    unfinished_move,
    queued_catalog_change,
)
