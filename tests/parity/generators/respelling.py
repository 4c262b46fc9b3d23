"""Respells generated commands in ways that other drivers can send and PyMongo cannot or does not.

A respelling need not keep a command's meaning, since MongoDB supplies the answer. It must only keep
that answer specified. It therefore leaves sort keys in their order, and puts no repeated name,
symbol or undefined value into stored data, which MongoDB's engines read in different ways.
"""

from __future__ import annotations

import re
from collections import defaultdict
from random import Random
from typing import NamedTuple

from bson import Int64
from msgspec.structs import replace

from parity.raw_connection import SEQUENCES
from psdb.compat.cases import Leeway
from psdb_base.documents.repeated_names import from_pairs
from psdb_base.documents.values import UNDEFINED, Symbol

STATEMENTS = ("deletes", "documents", "nsInfo", "ops", "updates")
FILTERS = frozenset(("$match", "arrayFilters", "filter", "q", "query"))
UPDATES = frozenset(("u", "update", "updateMods"))
DATA = frozenset(("$each", "$literal", "document", "documents", "nsInfo"))
ORDERED = frozenset(("$sort", "hint", "max", "min", "sort", "sortBy"))
POSITIONAL = re.compile(r"\.\$['.]")
"""The element that `$` selects is unspecified if two conditions examine arrays."""
OPTIONS = {
    "aggregate": ("collation", "let", "maxTimeMS", "readConcern"),
    "count": ("collation", "skip"),
    "deletes": ("collation",),
    "distinct": ("collation", "query"),
    "find": ("batchSize", "let", "limit", "singleBatch", "skip"),
    "findAndModify": ("arrayFilters", "fields", "new", "remove", "sort", "upsert"),
    "insert": ("ordered", "writeConcern"),
    "updates": ("arrayFilters", "collation", "multi", "upsert"),
}
"""Options of commands and statements that a JavaScript program may leave undefined."""


class Place(NamedTuple):
    """An object of a command, and the names and array positions that lead to it."""

    path: tuple
    fields: dict

    @property
    def owner(self):
        """The name of the field that holds the object, or that of the command."""
        names = [part for part in self.path if isinstance(part, str)]
        return names[-1] if names else next(iter(self.fields))


def places(value, path=()):
    """Yield the objects of a command that are syntax rather than data."""
    if type(value) is list:
        for at, element in enumerate(value):
            yield from places(element, (*path, at))
    elif type(value) is dict and value and not _is_data(path, value):
        yield Place(path, value)
        for name, field in value.items():
            yield from places(field, (*path, name))


def _is_data(path, value):
    if not DATA.isdisjoint(path):
        return True
    update = next((path[at + 1 :] for at, name in enumerate(path) if name in UPDATES), None)
    if update is None or (update and type(update[0]) is int) or "$pull" in update:
        return False
    return len(update) != 1 and not next(iter(value)).startswith("$")


def _replaced(value, path, new):
    if not path:
        return new
    copy = value.copy()
    copy[path[0]] = _replaced(value[path[0]], path[1:], new)
    return copy


class Respeller:
    """Respells the commands of a batch. A change returns a new object, or None to decline."""

    def __init__(self, batch):
        self._random = Random(batch.cases[0].name)
        self._values = defaultdict(list)
        for case in batch.cases:
            for place in places(case.steps[0].command):
                for name, value in place.fields.items():
                    self._values[place.owner, name].append(value)

    def case(self, case, share):
        if self._random.random() >= share:
            return case
        first, *others = case.steps
        steps = replace(first, command=self._command(first.command)), *others
        if "'upsert': True" in repr(first.command):  # its filter may have gained equalities
            steps = [replace(step, leeway=(*step.leeway, Leeway.FIELD_ORDER)) for step in steps]
        return replace(case, steps=tuple(steps))

    def _command(self, command):
        random = self._random
        weights = {
            self.repeat_name: 2,
            self.repeat_clause: 4,
            self.split_field: 2,
            self.other_numbers: 3,
            self.reorder: 2,
            self.undefined_option: 1,
            self.leading_zero: 1,
            self.deprecated_operand: 1,
            self.symbol_as_collection: 0.3,
        }
        if POSITIONAL.search(repr(command)):
            del weights[self.repeat_name], weights[self.repeat_clause]
        (change,) = random.choices(list(weights), list(weights.values()))
        candidates = list(places(command))
        for place in random.sample(candidates, len(candidates)):
            if (fields := change(place)) is not None:
                command = _replaced(command, place.path, fields)
                break
        movable = [name for name in STATEMENTS if list(command).count(name) == 1]
        return command | {SEQUENCES: [name for name in movable if random.random() < 0.5]}

    def repeat_name(self, place):
        """Append a field again, with a value that it has somewhere in the batch."""
        name = self._random.choice(list(place.fields))
        if place.owner in ("$group", "output") and name != "_id":
            return None  # the results would repeat the name
        if name == place.owner or (place.owner == "explain" and name in OPTIONS):
            return None  # the error for a command's own name depends on the command
        if name == "txnNumber":
            return None  # the connection assigns its value
        value = self._random.choice(self._values[place.owner, name])
        return from_pairs([*place.fields.items(), (name, value)])

    def repeat_clause(self, place):
        """Do so in a filter or an update, which programs most often build by appending."""
        is_clause = place.owner in UPDATES or not FILTERS.isdisjoint(place.path)
        return self.repeat_name(place) if is_clause and place.path else None

    def split_field(self, place):
        """Write `{a: {x, y}}` as `{a: {x}, a: {y}}`, and merge the clauses of an `$and`."""
        if place.owner not in FILTERS | UPDATES or not place.path:
            return None
        pairs = []
        for name, value in place.fields.items():
            if name == "$and" and type(value) is list and all(type(v) is dict for v in value):
                pairs += [pair for clause in value for pair in clause.items()]
            elif type(value) is dict and value:
                pairs += [(name, {inner: item}) for inner, item in value.items()]
            else:
                pairs.append((name, value))
        return from_pairs(pairs) if len(pairs) > len(place.fields) else None

    def other_numbers(self, place):
        """Send every integer as a double, as the legacy shell does, or as a long, as Go may."""
        kind = self._random.choice((float, Int64))

        def converted(value):
            if type(value) is dict:
                return {name: converted(field) for name, field in value.items()}
            if type(value) is list:
                return [converted(element) for element in value]
            return kind(value) if type(value) is int else value

        return None if place.path else converted(place.fields)

    def reorder(self, place):
        """Shuffle the fields, as Go does with a map. A command's name stays in front."""
        pairs = list(place.fields.items())
        fixed = int(not place.path or place.owner in ("explain", "ops"))
        if place.owner in ORDERED or len(pairs) - fixed < 2:
            return None
        return dict(pairs[:fixed] + self._random.sample(pairs[fixed:], len(pairs) - fixed))

    def leading_zero(self, place):
        """Write `a.1` as `a.01`, which only an update reads as a position."""
        fields = {re.sub(r"\.(?=\d)", ".0", name): value for name, value in place.fields.items()}
        return fields if list(fields) != list(place.fields) else None

    def undefined_option(self, place):
        absent = [name for name in OPTIONS.get(place.owner, ()) if name not in place.fields]
        return place.fields | {self._random.choice(absent): UNDEFINED} if absent else None

    def deprecated_operand(self, place):
        """Replace a string in a filter by a symbol, as Ruby may, or else a value by undefined."""
        if FILTERS.isdisjoint(place.path) or {"$expr", "explain"}.intersection(place.path):
            return None
        name, value = self._random.choice(list(place.fields.items()))
        return place.fields | {name: Symbol(value) if type(value) is str else UNDEFINED}

    def symbol_as_collection(self, place):
        name, target = next(iter(place.fields.items()))
        is_named = not place.path and type(target) is str
        is_named &= name != "distinct"  # mongos fails with Location6300900
        return place.fields | {name: Symbol(target)} if is_named else None


def respelled(batch, share):
    """Return a batch in which a share of the cases begin with a respelled command."""
    respeller = Respeller(batch)
    return replace(batch, cases=tuple(respeller.case(case, share) for case in batch.cases))
