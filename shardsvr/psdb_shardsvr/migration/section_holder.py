"""The base class of coordinators that hold a critical section on this shard."""

from __future__ import annotations

from functools import partial
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, PrimaryOnlyService
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.critical_sections import Section


class SectionHolder(Coordinator[Migrations]):
    """A coordinator that holds a critical section during its last phase.

    A resumed coordinator re-enters the section in its constructor, so that no request slips in
    after a failover.

    Attributes:
        section: The critical section, or None before it is entered.
    """

    def __init__(
        self,
        service: PrimaryOnlyService,
        context: Migrations,
        kind: Kind,
        document: Document,
        *,
        is_new: bool,
    ) -> None:
        super().__init__(service, context, kind, document, is_new=is_new)
        self.section: Section | None = None
        if is_new:
            return
        if names.BARRIER in document:
            self.raise_barrier()
        elif kind.phase(document) == len(kind.phases) - 1:
            self.close_section()

    def raise_barrier(self) -> Section:
        """Enter the critical section as the write barrier that the document names."""
        sections = self.context.sharding.sections
        return self._entered(sections.raise_barrier(self.ns, self.document[names.BARRIER]))

    def close_section(self) -> Section:
        """Block reads and writes. Raises ConflictingOperationInProgress (117) if another does."""
        if self.is_new and self.ns in self.context.sharding.sections.closed:
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{self.ns} is being changed already"
            )
        barrier = self.section if names.BARRIER in self.document else None
        return self._entered(self.context.sharding.sections.close(self.ns, barrier))

    def _entered(self, section: Section) -> Section:
        self.section = section
        # Abort open transactions: their staged writes are not in the log that catch-up reads.
        concerns = partial(self.context.sharding.sections.concerns, section, self.ns)
        self.context.storage.engine.transactions.abort_users_of(concerns)
        return section

    async def wait_for_writers(self, seconds: float) -> None:
        """Wait for the writes that started before the critical section to finish."""
        assert self.section is not None
        sections, engine = self.context.sharding.sections, self.context.storage.engine
        await sections.wait_for_writers(self.section, self.ns, seconds, engine.state.prepared)

    def open_section(self) -> None:
        """Leave the critical section, if it was entered."""
        if self.section is not None:
            self.context.sharding.sections.open(self.ns, self.section)

    async def run(self) -> None:
        """Run the operation, and leave the critical section however it ends."""
        try:
            await super().run()
        finally:
            self.open_section()


def holder_of(migrations: Migrations, identifier: Any) -> SectionHolder | None:
    """Return the running coordinator that has, or is entering, the section with an id."""
    for change in migrations.coordinators.running:
        if isinstance(change, SectionHolder) and change.document["_id"] == identifier:
            return change
    return None
