"""The stages of pipeline-style updates, compiled to functions of one document."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import compile_expression
from psdb_query.projection import compile_add_fields, compile_project, compile_unset
from psdb_query.projections import placeholders, tree
from psdb_query.sizes import GUARDED_STAGES
from psdb_query.stages.table import STAGES as KNOWN

if TYPE_CHECKING:
    from psdb_query.projection import Projection

_LEAVES_MAX: Final = 64

type Stage = Callable[[Document, Env], Document]
type MakeStage = Callable[[Any, CompileContext], "Stage | Projection"]


def compile_stages(
    specs: list[Any], ctx: CompileContext
) -> tuple[list[Stage], frozenset[str] | None]:
    """Compile the stages of a pipeline-style update. Also return its `Update.used_fields`.

    Raises InvalidOptions (72) for a stage that is not allowed in an update, and MongoDB's pipeline
    errors for a malformed or unknown stage.
    """
    ctx = replace(ctx, fold_raises=False)  # MongoDB evaluates nothing until a document matches
    stages = []
    for spec in specs:
        if spec.__class__ is not dict:
            raise MongoError(
                Code.TYPE_MISMATCH, "Each element of the 'pipeline' array must be an object"
            )
        if len(spec) != 1:
            raise MongoError(
                40323, "A pipeline stage specification object must contain exactly one field."
            )
        ((name, operand),) = spec.items()
        make = STAGES.get(name)
        if make is None:
            raise _stage_error(name)
        stages.append(make(operand, ctx))
    return [_function_of(stages, at) for at in range(len(stages))], _used_fields(stages)


def _used_fields(stages: list[Stage | Projection]) -> frozenset[str] | None:
    if len(stages) > GUARDED_STAGES:  # the size of the whole document is then checked
        return None
    written: set[str] = set()
    read: set[str] = set()
    for stage in stages:
        if callable(stage) or stage.kind == "inclusion" or len(stage.leaves) > _LEAVES_MAX:
            return None
        names = {path.partition(".")[0] for path, _ in stage.leaves}
        if not written.isdisjoint(names):  # a field that is removed and then set again moves
            return None
        written |= names
        for _, leaf in stage.leaves:
            if isinstance(leaf, tree.Compute):
                read.update(path.partition(".")[0] for path in paced(leaf.expression.paths))
    return None if "" in read else frozenset(written | read)


def _function_of(stages: list[Stage | Projection], at: int) -> Stage:
    """Return the function of a stage. A field keeps its position if the next stage restores it."""
    stage = stages[at]
    if callable(stage):
        return stage
    following = stages[at + 1] if at + 1 < len(stages) else None
    # The size checks of a long pipeline would find the placeholders.
    if following is None or callable(following) or len(stages) > GUARDED_STAGES:
        return stage.apply
    after_changes = any(callable(each) or each.kind != "exclusion" for each in stages[:at])
    names = placeholders.removable_names(stage, after_changes=after_changes)
    names &= placeholders.overwritten_names(following)
    if not names:
        return stage.apply
    return placeholders.with_placeholders(stage, dict.fromkeys(names, MISSING))


def _stage_error(name: str) -> MongoError:
    if name in KNOWN or name.startswith("$_"):
        return MongoError(
            Code.INVALID_OPTIONS, f"{name} is not allowed to be used within an update"
        )
    return MongoError(40324, f"Unrecognized pipeline stage name: '{name}'")


def _add_fields(spec: Any, ctx: CompileContext) -> Projection:
    return compile_add_fields(spec, ctx)


def _project(spec: Any, ctx: CompileContext) -> Projection:
    return compile_project(spec, ctx)


def _unset(spec: Any, ctx: CompileContext) -> Projection:
    return compile_unset(spec, ctx)


def _replace_root(spec: Any, ctx: CompileContext) -> Stage:
    if spec.__class__ is not dict:
        raise MongoError(
            40229,
            f"expected an object as specification for $replaceRoot stage, got {type_name(spec)}",
        )
    for name in spec:
        if name != "newRoot":
            raise MongoError(
                40230,
                f"unrecognized option to $replaceRoot stage: {name}, only valid option is "
                "'newRoot'.",
            )
    if not spec:
        raise MongoError(40231, "no newRoot specified for the $replaceRoot stage")
    return _replacing(spec["newRoot"], "'newRoot' expression ", ctx)


def _replace_with(spec: Any, ctx: CompileContext) -> Stage:
    return _replacing(spec, "'replacement document' ", ctx)


def _replacing(spec: Any, subject: str, ctx: CompileContext) -> Stage:
    evaluate = compile_expression(spec, ctx).evaluate

    def replace(doc: Document, env: Env) -> Document:
        new = evaluate(doc, env)
        if new.__class__ is not dict:
            raise MongoError(
                40228,
                f"{subject}must evaluate to an object, but resulting value was: {value_text(new)}. "
                f"Type of resulting value: '{type_name(new)}'. Input document: {value_text(doc)}",
            )
        result: Document = new
        return result

    return replace


def _fill(spec: Any, ctx: CompileContext) -> Projection:
    from psdb_query.stages.series.fill import parse_spec

    windows, values = parse_spec(spec)
    if windows:
        raise _stage_error("$_internalSetWindowFields")
    return _add_fields(values, ctx)


STAGES: Final[dict[str, MakeStage]] = {
    "$addFields": _add_fields,
    "$fill": _fill,
    "$project": _project,
    "$replaceRoot": _replace_root,
    "$replaceWith": _replace_with,
    "$set": _add_fields,
    "$unset": _unset,
}
