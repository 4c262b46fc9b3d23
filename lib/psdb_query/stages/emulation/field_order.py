"""Adjusts the stages of an optimized pipeline to return fields in the order that MongoDB does.

- A field that a stage removes keeps its position if a later stage sets it again.
- MongoDB reads only the fields that a pipeline needs. If `$set` overwrites a field that nothing
  has read, and a later `$project` keeps it, the field is therefore new and goes to the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from psdb_base.documents.values import MISSING
from psdb_base.scheduling.pausing import paced
from psdb_query.projections import placeholders, tree
from psdb_query.stages.model import NOTHING, SELECTING_STAGES, Stage, Transform
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.streaming.projection import ProjectionStage, ReplaceRootStage
from psdb_query.stages.streaming.unwind import UnwindStage

if TYPE_CHECKING:
    from psdb_query.stages.joins.lookup import LookupStage
    from psdb_query.stages.series.set_window_fields import SetWindowFieldsStage

_WINDOWS: Final = "$setWindowFields"
_PASS_FIELDS: Final = frozenset(
    {*SELECTING_STAGES, _WINDOWS, "$addFields", "$graphLookup", "$lookup", "$project", "$set"}
    | {"$unset", "$unwind"}
)
"""Stages whose output has every field of their input that they do not modify."""


def emulate(stages: list[Stage]) -> None:
    """Set `placeholders` and `appended` in the stages of a pipeline that is being compiled."""
    end = next((stage for stage in stages if stage.reads_exhaustive), None)
    is_projected = isinstance(end, ProjectionStage) and needed_paths(stages) is not None
    read: set[str] = set()
    is_source_query, after_changes = True, False
    for at, stage in enumerate(paced(stages, len(stages))):  # each looks at all later ones
        is_source_query = is_source_query and stage.name in SELECTING_STAGES
        if not is_source_query:
            read |= _roots(stage.reads)
        if stage is end:
            is_projected = False
        if is_projected and isinstance(stage, ProjectionStage):
            children = stage.projection.tree.children
            stage.appended = frozenset(
                name
                for name, child in paced(children.items())
                if isinstance(child, tree.Compute) and name not in read and name != "_id"
            )
            read |= children.keys()
        _keep_positions(stage, stages[at + 1 :], after_changes=after_changes)
        is_exclusion = isinstance(stage, ProjectionStage) and stage.projection.kind == "exclusion"
        after_changes = after_changes or not (stage.name in SELECTING_STAGES or is_exclusion)


def _keep_positions(stage: Stage, later: list[Stage], *, after_changes: bool) -> None:
    names = _removable_names(stage, after_changes=after_changes)
    if not names or (isinstance(stage, Transform) and stage.checks_expansion):
        return
    end = next((each for each in later if each.reads_exhaustive), None)
    if end is not None and not isinstance(end, ProjectionStage) and needed_paths(later) is not None:
        return  # a stage such as `$group` discards the order
    values: dict[str, Any] = dict.fromkeys(_set_unread(names, later))
    if later and isinstance(later[0], ProjectionStage):
        overwritten = placeholders.overwritten_names(later[0].projection)
        values |= dict.fromkeys(names & overwritten, MISSING)
    if values and isinstance(stage, ProjectionStage):
        stage.leave_placeholders(values)
    else:
        stage.placeholders = values


def _removable_names(stage: Stage, *, after_changes: bool) -> frozenset[str]:
    """Return the top-level fields whose position MongoDB remembers if the stage omits them."""
    if isinstance(stage, ProjectionStage):
        return placeholders.removable_names(stage.projection, after_changes=after_changes)
    unwind = cast("LookupStage", stage).unwind if stage.name == "$lookup" else stage
    if isinstance(unwind, UnwindStage) and unwind.preserve and "." not in unwind.path:
        return frozenset((unwind.path,))
    if isinstance(stage, ReplaceRootStage) and type(stage.spec) is dict:
        return frozenset(
            name
            for name, spec in paced(stage.spec.items(), 2)
            if not name.startswith("$") and placeholders.may_be_missing(spec)
        )
    return NOTHING


def _set_unread(names: frozenset[str], stages: list[Stage]) -> set[str]:
    """Select the top-level fields that are replaced before null and missing are distinguished."""
    undecided, replaced = set(names), set[str]()
    for stage in paced(stages, 5):
        if not undecided or stage.name not in _PASS_FIELDS or stage.reads_exhaustive:
            break
        if isinstance(stage, Transform) and stage.checks_expansion:
            break
        undecided -= _touched(undecided, _distinguishing_reads(stage))
        modified = _touched(undecided, stage.modified().paths)
        if isinstance(stage, ProjectionStage):
            replaced |= modified & placeholders.computed_names(stage.projection)
        elif stage.name == "$lookup" and cast("LookupStage", stage).unwind is None:
            replaced |= modified
        elif stage.name == _WINDOWS:
            replaced |= modified & cast("SetWindowFieldsStage", stage).always_set
        undecided -= modified
    return replaced


def _distinguishing_reads(stage: Stage) -> frozenset[str]:
    """Return the paths that a stage reads, except those where null is the same as missing."""
    if stage.name == _WINDOWS:
        return cast("SetWindowFieldsStage", stage).reads_except_gaps
    return stage.reads


def _touched(names: set[str], paths: frozenset[str]) -> set[str]:
    """Select the top-level fields that contain one of the paths."""
    roots = _roots(paths)
    return set(names) if "" in roots else names & roots


def _roots(paths: frozenset[str]) -> set[str]:
    return {path.partition(".")[0] for path in paced(paths)}
