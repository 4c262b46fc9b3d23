"""A write unit that consecutive statements of a command share.

Statements on distinct `_id` values cannot see each other's effects. Their writes are therefore held
back, and stored as one batch, which computes index entries and log effects once for all of them.
If one of those writes fails or must wait, the unit ends before its statement. That statement then
begins the next unit, where nothing is held, and so meets its own error.
"""

from __future__ import annotations

from msgspec import Struct

from psdb_server.optimizations import Optimizations
from psdb_shardsvr.writes.statements import Statement
from psdb_shardsvr.writes.storing import store_together
from psdb_shardsvr.writes.writer import Unit
from psdb_store.records.states import State


class SharedUnit(Struct):
    """Executes statements in an open unit.

    Attributes:
        done: The statements that have taken effect, in order.
        has_ended: A held write has failed, so the statements after `done` have had no effect.
    """

    unit: Unit
    state: State
    optimizations: Optimizations
    done: list[Statement] = []
    has_ended: bool = False
    _held: dict[bytes, Statement] = {}

    def run(self, statement: Statement) -> bool:
        """Execute the next statement like `Statement.run_now`, or hold its write."""
        c, held = self.state.collection, self._held
        may_hold = self.done and not c.is_capped and statement.context.collation == c.collation
        key = statement.id_key if may_hold else None
        # No more are held than are done, so a failure wastes at most half of the unit's work.
        if held and (key is None or key in held or len(held) >= len(self.done)):
            if not self.flush():
                return False
        if not statement.run_now(self.unit, self.state, holds=key is not None):
            return False
        if key is None:
            self.done.append(statement)
        else:
            held[key] = statement
        return True

    def flush(self) -> bool:
        """Store the held writes, and return whether all statements so far have taken effect."""
        if statements := list(self._held.values()):
            self._held.clear()
            batches = [statement.batch for statement in statements]
            count = store_together(self.unit, self.state.collection, batches, self.optimizations)
            self.done += statements[:count]
            self.has_ended = count < len(statements)
        return not self.has_ended
