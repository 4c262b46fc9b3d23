"""Every source stage has a privilege rule."""

from __future__ import annotations

from psdb_query.stages.table import STAGES
from psdb_server.auth.pipeline_rules import SOURCE_STAGES


def test_every_source_stage_has_a_rule():
    sources = {name for name, row in STAGES.items() if row.source}
    searches = {name for name, row in STAGES.items() if row.searches}  # these require `find`
    assert set(SOURCE_STAGES) == sources - searches
