"""The number of documents that one write unit inserts."""

from __future__ import annotations

import pytest

from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_shardsvr.writes.units import next_sizes


@pytest.mark.parametrize(
    ("sizes", "is_cheap", "count"),
    [
        ([40] * 2000, True, 1024),
        ([40] * 2000, False, 256),
        ([300] * 2000, True, 256),
        ([40] * 500 + [LARGE_BYTES], True, 256),
        ([40] * 5 + [LARGE_BYTES], True, 5),
    ],
)
def test_only_tiny_documents_lengthen_a_unit(sizes: list[int], is_cheap: bool, count: int) -> None:
    raws = [b"skipped", *map(bytes, sizes)]
    assert next_sizes(raws, 1, is_cheap=is_cheap) == sizes[:count]
