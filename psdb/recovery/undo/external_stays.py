"""The periods in which a database was on an external shard, according to the config server's log.

No journal has the writes of such a period. Moreover, the move back copies the documents with
ordinary commands, which a shard logs as a client's. Reversing those would empty the database.
See `psdb_configsvr.foreign.move` for the entries of a move.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from psdb.recovery.catalog_log import END_OF_TIME, coordinated_changes, effects_on
from psdb_store.log.history import entry_times

type Times = tuple[int, int]
"""A cluster time and a wall time."""
NEVER: Final[Times] = END_OF_TIME, END_OF_TIME
_UNKNOWN: Final[Times] = 0, 0
_MENTION: Final = re.compile(rb'"ns":"config\.(?:ddlCoordinators|engineSwitches)"')


class Stay(NamedTuple):
    """From a database's departure to the commit of its return."""

    db: str
    began: Times
    ended: Times


def external_stays(log_lines: Iterable[bytes]) -> list[Stay]:
    """Return the stays in a log. While a move runs, its database counts as always external."""
    lines = list(filter(_MENTION.search, log_lines))
    stays: list[Stay] = []
    departures: dict[str, Times] = {}
    for line, effect in effects_on("config.engineSwitches", lines):
        db, times = effect.document_key["_id"], entry_times(line)
        if any(effects_on("config.returnedDatabases", [line])):
            stays.append(Stay(db, departures.pop(db, _UNKNOWN), times))
        elif effect.op != "d":
            departures.setdefault(db, times)
    moves = coordinated_changes(lines, ["movePrimaryForeign"])
    departures |= {one.ns: _UNKNOWN for one in moves if one.ended == END_OF_TIME}
    return stays + [Stay(db, times, NEVER) for db, times in departures.items()]
