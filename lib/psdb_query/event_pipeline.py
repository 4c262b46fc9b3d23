"""Execution of the stages that follow `$changeStream`, one batch of events at a time.

These stages keep no state between events. Each batch therefore gets its own execution, and a change
stream that is waiting for events holds no resources.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import takewhile
from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.identifiers import resume_tokens
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX
from psdb_base.mongodb_versions import Version
from psdb_query.context import CompileContext
from psdb_query.event_prefilter import Prefilter
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.events.change_stream import (
    SPLIT,
    ChangeStreamOptions,
    ChangeStreamStage,
    check_stages,
)
from psdb_query.stages.model import Run
from psdb_query.stages.ports import Batch

_TOKEN_DIGITS_MAX = 150


class EventPipeline:
    """The compiled pipeline of a change stream.

    Attributes:
        wanted: The options of the `$changeStream` stage.
        passes: Whether events pass through unchanged because no other stage follows.
        prefilter: Rejects events by their headers, before they are built.
        splits: Whether oversized events are split into fragments.
    """

    def __init__(
        self, spec: list[Any], context: CompileContext, database: str, collection: str | None
    ) -> None:
        """Compile the pipeline.

        Raises:
            MongoError: The errors of `compile_pipeline`, and IllegalOperation (20) for a stage that
                is not allowed in a change stream.
        """
        check_stages(spec)
        whole = compile_pipeline(
            spec, context, database=database, collection=collection, optimize=False
        )
        first = whole.stages[0]
        assert isinstance(first, ChangeStreamStage)
        self.wanted: ChangeStreamOptions = replace(first.wanted, version=context.version)
        self._rest = compile_pipeline(
            spec[1:], context, database=database, collection=collection or "", place="internal"
        )
        self.passes = not self._rest.stages
        self.prefilter = Prefilter(self._rest.stages, context)
        self.splits = SPLIT in spec[-1]

    async def run(self, events: Batch, run: Run) -> Batch:
        """Run the stages over a batch of events.

        Raises:
            MongoError: ChangeStreamFatalError (280) if a stage modified a resume token.
        """
        if self.passes or not events:
            return events
        output = await self._run(events, run)
        known = {event["_id"]["_data"] for event in events}
        if not all(self._has_original_token(event, known) for event in output):
            for event in events:
                for changed in await self._run([event], run):
                    if not self._has_original_token(changed, {event["_id"]["_data"]}):
                        raise _modified_token_error(event, changed)
        return output

    def check_fragment(self, output: Batch) -> None:
        """Raise ChangeStreamFatalError (280) if the resumed event no longer has the same fragment.

        The client has only a part of that event, and would never receive the rest.
        """
        after = self.wanted.after
        if after is None or after.fragment is None or not after.is_fragment:
            return
        resumed = resume_tokens.fragment_token(after.data, after.fragment)
        end = resume_tokens.skipped_token(after.data)
        tokens = [data for event in output if after.data <= (data := event["_id"]["_data"]) < end]
        if tokens and resumed not in tokens:
            raise resume_tokens.not_found(resumed)

    async def may_pass(self, event: Document, run: Run) -> bool:
        """Return False if the stages certainly filter out an event, which has no images yet.

        A looked-up document or an image may have changed since the stream returned the event.
        """
        wanted = self.wanted
        looks_up = wanted.full_document == "updateLookup" and event["operationType"] == "update"
        return looks_up or wanted.needs_images or bool(await self.run([event], run))

    async def _run(self, events: Batch, run: Run) -> Batch:
        output: Batch = []
        async for batch in self._rest.run(_once(events), run):
            output += batch
        return output

    def _has_original_token(self, event: Document, known: set[str]) -> bool:
        token = event.get("_id")
        if type(token) is not dict or len(token) != 1:
            return False
        return token.get("_data") in known or (self.splits and "splitEvent" in event)


def check_size(raw: bytes, limit: int = DOCUMENT_INTERNAL_BYTES_MAX) -> None:
    """Raise BSONObjectTooLarge (10334) if an encoded event exceeds the size limit."""
    if len(raw) > limit:
        raise MongoError(
            Code.BSON_OBJECT_TOO_LARGE,
            f"BSONObj size: {len(raw)} (0x{len(raw):X}) is invalid. Size must be between 0 and "
            f"{DOCUMENT_INTERNAL_BYTES_MAX}(16MB)",
        )


def with_full_document(event: Document, document: Document | None, version: Version) -> Document:
    """Add `fullDocument` in MongoDB's place: last, or before 8.3 ahead of `ns`."""
    if Former.EARLY_FULL_DOCUMENT.applies(version):
        head = dict(takewhile(lambda field: field[0] != "ns", event.items()))
        return {**head, "fullDocument": document, **event}
    return {**event, "fullDocument": document}


async def _once(events: Batch) -> AsyncIterator[Batch]:
    yield events


def _modified_token_error(event: Document, changed: Document) -> MongoError:
    data = event["_id"]["_data"]
    output = data if len(data) <= _TOKEN_DIGITS_MAX else f"{data[:_TOKEN_DIGITS_MAX]}..."
    found = f"{{ _id: {changed['_id']!r} }}" if "_id" in changed else "{}"
    return MongoError(
        Code.CHANGE_STREAM_FATAL_ERROR,
        "Encountered an event whose _id field, which contains the resume token, was modified by "
        "the pipeline. Modifying the _id field of an event makes it impossible to resume the "
        "stream from that point. Only transformations that retain the unmodified _id field are "
        f'allowed. Expected: {{ _id: {{ _data: "{output}" }} }} but found: {found}',
    )
