"""The base class of coordinators that hold a critical section on this shard."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, PrimaryOnlyService
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding.critical_sections import Section


class SectionHolder(Coordinator[Migrations]):
    """A change that keeps a section closed here, in the last of its phases.

    One that is taken up closes it at once: a request never meets an open section that was closed
    when the primary before stopped.

    Attributes:
        section: The section, None before it is closed.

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
        """Close the section of what is changed; 117 when another change has closed it."""
        if self.is_new and self.ns in self.context.sharding.sections.closed:
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{self.ns} is being changed already"
            )
        self.section = self.context.sharding.sections.close(self.ns)
        # What they have staged would be lost: it is in no log that is caught up with.
        self.context.storage.engine.transactions.end_named(self.ns)
        return self.section

    async def writers_end(self, seconds: float) -> None:
        """Wait until nothing that has begun before writes there any more."""
        prepared = self.context.storage.engine.state.prepared
        await self.context.sharding.sections.writers_end(self.ns, seconds, prepared)

    def open_section(self) -> None:
        """Open it, if it is closed."""
        if self.section is not None:
            self.context.sharding.sections.open(self.ns, self.section)

    async def run(self) -> None:
        """Carry the change out; the section does not outlast it."""
        try:
            await super().run()
        finally:
            self.open_section()
