"""The base class of coordinators that hold a critical section on this shard."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, PrimaryOnlyService
from psdb_shardsvr.migration.context import Migrations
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
        if not is_new and kind.phase(document) == len(kind.phases) - 1:
            self.close_section()

    def close_section(self) -> Section:
        """Enter the critical section. Raises ConflictingOperationInProgress (117) if it is held."""
        if self.is_new and self.ns in self.context.sharding.sections.closed:
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{self.ns} is being changed already"
            )
        self.section = self.context.sharding.sections.close(self.ns)
        # Abort open transactions: their staged writes are not in the log that catch-up reads.
        self.context.storage.engine.transactions.abort_users_of(self.ns)
        return self.section

    async def wait_for_writers(self, seconds: float) -> None:
        """Wait for the writes that started before the critical section to finish."""
        prepared = self.context.storage.engine.state.prepared
        await self.context.sharding.sections.wait_for_writers(self.ns, seconds, prepared)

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
