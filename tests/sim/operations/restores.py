"""The backups of the operations scenario, which are restored to random times when it is over."""

from __future__ import annotations

from itertools import combinations

from psdb_wire.connectors import addresses
from psdb_world.hybrid_clock import timestamp_to_int
from sim.operations.commands import DB
from sim.workloads.backups import Restores
from sim.workloads.workload import Violation, expect


class OperationsRestores(Restores):
    def moments(self):
        return [timestamp_to_int(change.by) for change in self.trial.data.history]

    async def compare(self, copy, client, until):
        await copy.recover()
        found = {}
        for name in self.trial.data.collections:
            rows = await self.trial.read_all(client, name, DB)
            await copy.check_placement(client, DB, name, ("k", "j"), rows)
            found |= {(name, identifier): row for identifier, row in rows.items()}
        check_before(self.trial.data.history, until, found)
        listed = await client.inner.find_all("config", {"find": "shards"})
        for row in listed:  # a set's primary removes its delayed members from the string
            new = set(addresses(copy.host_of(row["_id"])))
            expect(set(addresses(row["host"])) <= new, f"{copy.name} has {row}")


def check_before(history, until, found):
    """Check that all documents are the result of the changes before a cluster time.

    A change whose bounds enclose that time may be included or not, but only as a whole.
    """
    begun = [change for change in history if timestamp_to_int(change.after) + 1 < until]
    in_doubt = [change for change in begun if timestamp_to_int(change.by) >= until]
    differences = []
    for count in range(len(in_doubt) + 1):
        for omitted in combinations(in_doubt, count):
            wanted = {}
            for change in begun:
                wanted |= {} if any(change is one for one in omitted) else change.documents
            keys = sorted(wanted.keys() | found.keys())
            rows = ((key, found.get(key), wanted.get(key)) for key in keys)
            differences.append([row for row in rows if row[1] != row[2]])
            if not differences[-1]:
                return
    closest = min(differences, key=len)
    raise Violation(f"before {divmod(until, 1 << 32)}, found and wanted: {closest[:3]}")
