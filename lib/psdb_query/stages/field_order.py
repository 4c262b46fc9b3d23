"""Adjusts the stages of an optimized pipeline to return fields in the order that MongoDB does.

- A field that a stage removes keeps its position if the next stage sets it again.
- MongoDB reads only the fields that a pipeline needs. If `$set` overwrites a field that nothing
  has read, and a later `$project` keeps it, the field is therefore new and goes to the end.
"""

from __future__ import annotations

from typing import Final

from psdb_base.pausing import paced
from psdb_query.projections import placeholders, tree
from psdb_query.stages.model import Stage, Transform
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.projection import ProjectionStage
from psdb_query.stages.unwind import UnwindStage

_KEEP_DOCUMENTS: Final = ("$limit", "$match", "$skip", "$sort")


def emulate(stages: list[Stage]) -> None:
    """Set `placeholders` and `appended` in the stages of a pipeline that is being compiled."""
    end = next((stage for stage in stages if stage.reads_exhaustive), None)
    is_projected = isinstance(end, ProjectionStage) and needed_paths(stages) is not None
    read: set[str] = set()
    is_source_query, after_changes = True, False
    for at, stage in enumerate(paced(stages, len(stages))):  # each looks at all later ones
        is_source_query = is_source_query and stage.name in _KEEP_DOCUMENTS
        if not is_source_query:
            read |= {path.partition(".")[0] for path in stage.reads}
        if stage is end:
            is_projected = False
        if is_projected and isinstance(stage, ProjectionStage):
            children = stage.projection.tree.children
            stage.appended = frozenset(
                name
                for name, child in children.items()
                if isinstance(child, tree.Compute) and name not in read and name != "_id"
            )
            read |= children.keys()
        _keep_positions(stage, stages[at + 1 :], after_changes=after_changes)
        is_exclusion = isinstance(stage, ProjectionStage) and stage.projection.kind == "exclusion"
        after_changes = after_changes or not (stage.name in _KEEP_DOCUMENTS or is_exclusion)


def _keep_positions(stage: Stage, later: list[Stage], *, after_changes: bool) -> None:
    if not later or not isinstance(later[0], ProjectionStage):
        return
    end = next((each for each in later if each.reads_exhaustive), None)
    if end is not None and not isinstance(end, ProjectionStage) and needed_paths(later) is not None:
        return  # a stage such as `$group` discards the order
    if isinstance(stage, Transform) and stage.checks_expansion:
        return
    overwritten = placeholders.overwritten_names(later[0].projection)
    if isinstance(stage, ProjectionStage):
        removable = placeholders.removable_names(stage.projection, after_changes=after_changes)
        stage.leave_placeholders(removable & overwritten)
    elif isinstance(stage, UnwindStage) and stage.preserve:
        stage.placeholders = overwritten & {stage.path}
