"""Cases in files, one on each line, as canonical Extended JSON."""

from __future__ import annotations

import msgspec
from bson import json_util
from bson.codec_options import DatetimeConversion

from psdb.compat.cases import Batch, to_document
from psdb.compat.report import with_explicit_types
from support.wire_kit import parse_exactly

OPTIONS = json_util.CANONICAL_JSON_OPTIONS.with_options(
    datetime_conversion=DatetimeConversion.DATETIME_MS
)


def append(path, area, outcome):
    batch = Batch(area, outcome.collections, (outcome.case,))
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a", encoding="utf-8") as file:
        file.write(
            json_util.dumps(with_explicit_types(to_document(batch)), json_options=OPTIONS) + "\n"
        )


def load(path):
    lines = path.read_text(encoding="utf-8").splitlines()
    return [msgspec.convert(parse_exactly(line), Batch) for line in lines]
