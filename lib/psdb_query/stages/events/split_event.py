"""The `$changeStreamSplitLargeEvent` stage, which splits oversized events into fragments.

Each fragment contains whole top-level fields of the event and `splitEvent: {fragment, of}`. Its
resume token is the event's token extended with the fragment number.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.identifiers.resume_tokens import document, fragment_token
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_query.context import Env
from psdb_query.stages.model import REPLACED, ModifiedPaths, Stage, StageContext, Transform
from psdb_query.stages.ports import Batch

_ENVELOPE_BYTES: Final = 1024
"""The space reserved in each fragment for its envelope, such as `splitEvent`."""


class SplitLargeEventStage(Transform):
    name = "$changeStreamSplitLargeEvent"

    def __init__(self, limit_bytes: int = DOCUMENT_BYTES_MAX) -> None:
        self.limit_bytes = limit_bytes

    def transform(self, batch: Batch, env: Env) -> Batch:  # noqa: ARG002
        result: Batch = []
        for doc in batch:
            if len(bson_codec.encode(doc)) <= self.limit_bytes:
                result.append(doc)
            else:
                result += self._split(doc)
        return result

    def _split(self, doc: Document) -> Batch:
        room = self.limit_bytes - _ENVELOPE_BYTES - len(bson_codec.encode({"": doc.get("_id")}))
        sizes = {
            name: len(bson_codec.encode({name: value}))
            for name, value in doc.items()
            if name != "_id"
        }
        fragments: list[Document] = []
        left = 0
        for name in sorted(sizes, key=sizes.__getitem__):
            if sizes[name] > room:
                raise MongoError(
                    7182500, "Splitting change event failed: fragment for field "
                    f"'{name}' is too large",
                )  # fmt: skip
            if not fragments or sizes[name] > left:
                fragments.append({})
                left = room
            fragments[-1][name] = doc[name]
            left -= sizes[name]
        count = len(fragments)
        return [
            {
                "_id": _fragment_id(doc["_id"], at),
                "splitEvent": {"fragment": at + 1, "of": count},
                **fragment,
            }
            for at, fragment in enumerate(fragments)
        ]

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {"$changeStreamSplitLargeEvent": {}}


def _fragment_id(token: Any, at: int) -> Any:
    if type(token) is not dict or type(token.get("_data")) is not str:
        return token
    return document(fragment_token(token["_data"], at))


def _parse(spec: Any, _context: StageContext) -> list[Stage]:
    if type(spec) is not dict or spec:
        raise MongoError(7182800, "$changeStreamSplitLargeEvent spec should be an empty object")
    return [SplitLargeEventStage()]


PARSERS: Final = {"$changeStreamSplitLargeEvent": _parse}
