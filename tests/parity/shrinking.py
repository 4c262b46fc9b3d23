"""Reduces a difference to a small case, by removing parts for as long as it persists.

Shrinking works on the commands and documents rather than on the generator's choices, so it also
applies to saved cases, and its results are smaller than anything the grammar produces.
"""

from __future__ import annotations

from itertools import islice

from msgspec.structs import replace

from parity.judge import Verdict
from parity.raw_connection import SEQUENCES
from psdb_base.documents.repeated_names import from_pairs

ATTEMPTS_MAX = 250
PROTOCOL_FIELDS = frozenset(
    {"autocommit", "collection", "cursor", "maxTimeMS", "nsInfo", "startTransaction", "txnNumber"}
)
ORDER_FIELDS = frozenset({"_id", "$sort", "$sortArray", "sort", "sortBy"})
"""Without these, the answer would become unspecified."""


def shrink(judge, outcome):
    """Return the smallest outcome found that has the same kind of difference."""
    best, attempts = outcome, 0
    for candidates in (_fewer_steps, _fewer_documents, _simpler_commands, _simpler_collections) * 2:
        position, remaining = 0, candidates(best.collections, best.case)
        while attempts < ATTEMPTS_MAX and (candidate := next(remaining, None)):
            attempts += 1
            trial = judge.compare(*candidate)
            if trial.verdict is Verdict.DIFFERS and trial.kind == outcome.kind:
                best = trial
                remaining = islice(candidates(best.collections, best.case), position, None)
            else:
                position += 1
    confirmed = judge.judge(best.collections, best.case)
    return confirmed if confirmed.verdict is Verdict.DIFFERS else outcome


def _fewer_steps(collections, case):
    for position in reversed(range(len(case.steps))):
        step = case.steps[position]
        if len(case.steps) > 1 and not step.save:
            yield collections, replace(case, steps=_without(case.steps, position))


def _fewer_documents(collections, case):
    for position, collection in enumerate(collections):
        if collection.indexes:
            yield _with(collections, position, replace(collection, indexes=[])), case
        count = size = len(collection.documents)
        while size and count // size <= 16:
            for start in range(0, count, size):
                kept = collection.documents[:start] + collection.documents[start + size :]
                yield _with(collections, position, replace(collection, documents=kept)), case
            size //= 2


def _simpler_commands(collections, case):
    for position, step in enumerate(case.steps):
        if step.database == "local" or "listCollections" in step.command:
            # Without their filters, these would list what earlier cases have left behind.
            continue
        name, *others = step.command
        fixed = {name, SEQUENCES, *PROTOCOL_FIELDS}
        arguments = {key: step.command[key] for key in others if key not in fixed}
        for simpler in _simpler(arguments):
            command = {key: value for key, value in step.command.items() if key in fixed} | simpler
            steps = _with(case.steps, position, replace(step, command=command))
            yield collections, replace(case, steps=steps)


def _simpler_collections(collections, case):
    text = repr([step.command for step in case.steps])
    for position, collection in enumerate(collections):
        needed = text + repr((collection.indexes, collection.options, collection.shard_key))
        trimmed = [
            {name: value for name, value in each.items() if _is_mentioned(name, needed)}
            for each in collection.documents
        ]
        changes = [{"documents": trimmed}] if trimmed != collection.documents else []
        changes += [
            {"indexes": _without(collection.indexes, n)} for n in _range(collection.indexes)
        ]
        if collection.options and "viewOn" not in collection.options:
            changes.append({"options": {}})
        if collection.shard_key:
            changes.append({"shard_key": {}, "split": {}})
        if len(collection.documents) <= 3:
            changes += [{"documents": simpler} for simpler in _simpler(collection.documents)]
        for change in changes:
            yield _with(collections, position, replace(collection, **change)), case


def _is_mentioned(field, text):
    return field == "_id" or any(f"{a}{field}{b}" in text for a in "'$" for b in "'.")


def _simpler(value):
    """Yield a value with one part removed, or with one operator replaced by an operand."""
    if isinstance(value, list):
        for position, item in enumerate(value):
            if not (isinstance(item, dict) and "$sort" in item):
                yield _without(value, position)
        for position, item in enumerate(value):
            for simpler in (*_operands(item), *_simpler(item)):
                yield _with(value, position, simpler)
    elif isinstance(value, dict) and "$saved" not in value:
        names = [name for name in value if str(name) not in ORDER_FIELDS]
        for name in names:
            yield from_pairs(pair for pair in value.items() if pair[0] is not name)
        for name in names:
            for simpler in (*_operands(value[name]), *_simpler(value[name])):
                yield value | {name: simpler}


def _operands(value):
    if not isinstance(value, dict) or len(value) != 1:
        return []
    ((name, argument),) = value.items()
    if not name.startswith("$") or name in ORDER_FIELDS or name == "$saved":
        return []
    if isinstance(argument, dict) and not any(key.startswith("$") for key in argument):
        argument = list(argument.values())
    operands = argument if isinstance(argument, list) else [argument]
    return [operand for operand in operands if isinstance(operand, dict)]


def _range(items):
    return range(len(items))


def _without(items, position):
    return items[:position] + items[position + 1 :]


def _with(items, position, item):
    return items[:position] + type(items)([item]) + items[position + 1 :]
