"""The rule that decides what an undo makes of one document. Nothing here does I/O.

Present values cannot decide it: a value may have changed and changed back, and a deleted document
may have been inserted and deleted again. The rule therefore follows the history of each path.

1. A path has a stack of the writes that changed it. The write of an undo pops those that it has
   reversed, and is not pushed itself. An undo of that write returns them.
2. A write that remains, and is not selected, conflicts with an earlier selected write of the same
   path, of one within it, or of one that contains it. An insert or delete changes every path.
3. Without a conflict, each path gets the value that it had before the selected writes that remain.
   With one, the document stays as it is: a part of a write may make no sense without the rest.

A difference between the end of the logs and the present document counts as one more write.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from psdb.recovery.undo import paths
from psdb.recovery.undo.changes import Change, Step
from psdb.recovery.undo.paths import ABSENT, OBJECT, ROOT, Differences, Path
from psdb.recovery.undo.selection import parse_mark
from psdb_base.documents import paths as dotted
from psdb_base.documents.order import identical
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.bson_codec import decode

CHANGED: Final = "changed since"
_NEVER: Final = float("inf")


class Reversal(NamedTuple):
    """What an undo makes of one document.

    Attributes:
        present, target: The document as BSON, as it is and as it should be. None if absent.
        is_exact: `target` is a version that the document has had.
        obstacle: Why the document is left alone, although it is not as before.
        conflicts: The fields that are the obstacle.
        has_other_fields: If those were ignored, they would stay, and others would be reverted.
    """

    change: Change
    present: bytes | None
    target: bytes | None
    is_exact: bool = True
    obstacle: str = ""
    conflicts: Sequence[Path] = ()
    has_other_fields: bool = False

    @property
    def writes(self) -> bool:
        return self.target != self.present

    def refused(self, obstacle: str) -> Reversal:
        return Reversal(self.change, self.present, self.present, obstacle=obstacle)


class _Edit(NamedTuple):
    """The change of one path by the step at a position. The last one may have no step."""

    position: int
    step: Step | None
    old: bytes
    new: bytes

    @property
    def is_selected(self) -> bool:
        return self.step is not None and self.step.is_selected


class _Undone(NamedTuple):
    """The edits of one path that the step of an undo, at a position, has reversed."""

    position: int
    step: Step
    edits: list[_Edit]


def reverse(change: Change, candidates: Sequence[bytes], ignored: Collection[Path]) -> Reversal:
    """Apply the rule, given the documents that have the `_id` now. Each shard may have one.

    Args:
        ignored: The fields that are neither compared nor changed.
    """
    present = choose(change, candidates)
    unchanged = Reversal(change, present, present)
    if change.obstacle:
        return unchanged.refused(change.obstacle)
    if present == change.latest and not ignored and all(one.is_selected for one in change.steps):
        return Reversal(change, present, change.before)
    stacks, selected = _stacks(change, present, ignored)
    conflicts = _conflicts(stacks, selected)
    if ROOT in conflicts:
        return unchanged.refused(_existence_obstacle(selected, present))
    if conflicts:
        outermost = [one for one in conflicts if conflicts.isdisjoint(paths.prefixes(one[:-1]))]
        parents = {parent for one in outermost for parent in paths.prefixes(one)}
        has_others = any(not (one in parents or _is_within(one, outermost)) for one in selected)
        return unchanged._replace(
            obstacle=CHANGED,
            conflicts=sorted(outermost),
            has_other_fields=has_others and change.before is not None,
        )
    values: dict[Path, bytes] = {}
    for path, stack in stacks.items():
        if (own := [one for one in stack if one.is_selected]) and own[0].old != own[-1].new:
            values[path] = own[0].old
    if not values:
        return unchanged
    if values.get(ROOT) == ABSENT:
        return Reversal(change, present, None)
    if ignored and not _keep_ignored(values, present or _deleted_version(change), ignored):
        return unchanged.refused("an ignored field is within a value that would be replaced")
    target = paths.with_values(present, values, change.before)
    if change.before is not None and not paths.differences(target, change.before):
        return Reversal(change, present, change.before)
    return Reversal(change, present, target, is_exact=False)


def _stacks(
    change: Change, present: bytes | None, ignored: Collection[Path]
) -> tuple[dict[Path, list[_Edit]], dict[Path, list[_Edit]]]:
    """Return the edits of each path that no undo has reversed, and all its selected edits."""
    stacks: defaultdict[Path, list[_Edit]] = defaultdict(list)
    selected: defaultdict[Path, list[_Edit]] = defaultdict(list)
    undone: defaultdict[Path, list[_Undone]] = defaultdict(list)
    for position, (step, differences) in enumerate(_writes(change, present)):
        settled: set[Path] = set()
        if step and step.mark:
            for path, edits in _pop_reversed(stacks, step.mark, differences).items():
                undone[path].append(_Undone(position, step, edits))
                settled.add(path)
            for path in undone.keys() - settled:
                # Edits that cancel each other return without a change of the value.
                value = differences[path][1] if path in differences else None
                if _reinstate(stacks[path], undone[path], step.mark, value):
                    settled.add(path)
        for path, (old, new) in differences.items():
            if not _is_within(path, ignored):
                edit = _Edit(position, step, old, new)
                if path not in settled:
                    stacks[path].append(edit)
                if edit.is_selected:
                    selected[path].append(edit)
    return stacks, selected


def _writes(change: Change, present: bytes | None) -> Iterator[tuple[Step | None, Differences]]:
    """Yield each write with its differences.

    A transaction makes several steps of one write if it moves a document to another shard, or if it
    is an undo that passes through intermediate versions.
    """
    last, differences = change.steps[0], change.steps[0].differences
    for step in change.steps[1:]:
        is_same = step.in_transaction and step.write.command == last.write.command
        if is_same and step.is_selected == last.is_selected and (step.mark or step.log != last.log):
            for path, (old, new) in step.differences.items():
                differences[path] = differences.get(path, (old, new))[0], new
            differences = {path: ends for path, ends in differences.items() if ends[0] != ends[1]}
        else:
            yield last, differences
            differences = step.differences
        last = step
    yield last, differences
    if present != change.latest:
        yield None, paths.differences(change.latest, present)


def _pop_reversed(
    stacks: dict[Path, list[_Edit]], mark: str, differences: Differences
) -> dict[Path, list[_Edit]]:
    """Remove the edits that the write of an undo has reversed, and return them.

    They are the latest ones, belong to its selection, and began with the value that it has left.
    """
    selection, popped = parse_mark(mark), {}
    for path, stack in stacks.items():
        if not stack:
            continue
        value, kept = differences[path][1] if path in differences else stack[-1].new, len(stack)
        for depth in reversed(range(len(stack))):
            if (step := stack[depth].step) is None or not selection.includes(step.write):
                break
            kept = depth if stack[depth].old == value else kept
        if kept < len(stack):
            stack[:], popped[path] = stack[:kept], stack[kept:]
    return popped


def _reinstate(stack: list[_Edit], undone: list[_Undone], mark: str, value: bytes | None) -> bool:
    """Return whether an undo has reversed the latest undo of a path, and push its edits if so."""
    if not undone or (stack and stack[-1].position > undone[-1].position):
        return False
    _, step, edits = undone[-1]
    value = edits[0].old if value is None else value
    if edits[-1].new != value or not parse_mark(mark).includes(step.write):
        return False
    stack += undone.pop().edits
    return True


def _conflicts(stacks: dict[Path, list[_Edit]], selected: dict[Path, list[_Edit]]) -> set[Path]:
    """Return the longer path of each conflict, or the root for a later insert or delete."""
    periods: dict[Path, tuple[int, float]] = {}
    for path, edits in selected.items():
        # If the selected writes cancel each other, only a write between them conflicts.
        own = [one for one in stacks.get(path, ()) if one.is_selected] or edits
        periods[path] = edits[0].position, own[-1].position if own[0].old == own[-1].new else _NEVER
    others = {
        path: [one.position for one in stack if not one.is_selected]
        for path, stack in stacks.items()
    }

    def collide(own: Path, other: Path) -> bool:
        first, last = periods.get(own, (0, 0))
        return any(first < position < last for position in others.get(other, ()))

    if any(collide(path, ROOT) for path in periods):
        return {ROOT}
    within_own = {
        path for path in others if any(collide(one, path) for one in paths.prefixes(path))
    }
    return within_own | {
        path for path in periods if any(collide(path, one) for one in paths.prefixes(path))
    }


def _existence_obstacle(selected: dict[Path, list[_Edit]], present: bytes | None) -> str:
    was_deleted = ROOT in selected and selected[ROOT][-1].new == ABSENT
    if present is None:
        return "deleted since"
    return "the _id is in use" if was_deleted else "deleted and inserted since"


def _is_within(path: Path, fields: Collection[Path]) -> bool:
    return any(path[: len(one)] == one for one in fields)


def _deleted_version(change: Change) -> bytes | None:
    return next((one.before for one in reversed(change.steps) if one.before), None)


def _keep_ignored(
    values: dict[Path, bytes], source: bytes | None, ignored: Collection[Path]
) -> bool:
    """Add the ignored fields and their objects to `values`. Return whether they can all stay."""
    for path, (_, value) in paths.differences(None, source).items():
        if _is_within(path, ignored):
            for parent in paths.prefixes(path[:-1]):
                if values.get(parent, OBJECT) not in (ABSENT, OBJECT):
                    return False
                values[parent] = OBJECT
            values[path] = value
        elif paths.is_array(value) and values.get(path, value) != value:
            if any(one[: len(path)] == path for one in ignored):
                return False
    return True


def choose(change: Change, candidates: Sequence[bytes]) -> bytes | None:
    """Return the candidate that the history is about, if it still exists."""
    for version in (change.latest, change.before):
        if version in candidates:
            return version
    if change.latest is None or len(candidates) <= 1:
        return next(iter(candidates), None)
    key = key_filter(change, change.latest)
    return next(
        (raw for raw in candidates if identical(key_filter(change, raw), key)), candidates[0]
    )


def key_filter(change: Change, raw: bytes) -> Document:
    """Return the filter that leads a router to the shard of one document."""
    if (names := change.key_paths) == ["_id"]:
        return {"_id": {"$eq": change.id}}
    document = decode(raw)
    values = {name: dotted.get(document, tuple(name.split("."))) for name in names}
    return {name: {"$eq": None if value is MISSING else value} for name, value in values.items()}
