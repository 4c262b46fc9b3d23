"""Schema inference from a sample of a query's documents."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb.dashboard.data.charting import field_name, is_finite_number, to_float
from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import query_of
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document
from psdb_query.describe import type_name

SAMPLE: Final = 1000
FIELDS_MAX: Final = 500
_COMMON_VALUES: Final = 3
_VALUE_CHARACTERS: Final = 80
_ELEMENTS_MAX: Final = 100


@dataclass(slots=True)
class _Field:
    """The values that were seen at one path. An array's elements count as its values."""

    documents: set[int] = field(default_factory=set)
    types: Counter[str] = field(default_factory=Counter)
    element_types: Counter[str] = field(default_factory=Counter)
    values: Counter[str] = field(default_factory=Counter)
    numbers: list[Any] = field(default_factory=list)
    dates: list[DatetimeMS] = field(default_factory=list)
    children: dict[str, _Field] = field(default_factory=dict)

    def add(self, value: Any, document: int) -> None:
        self.documents.add(document)
        self.types[type_name(value)] += 1
        elements = value[:_ELEMENTS_MAX] if type(value) is list else [value]
        if type(value) is list:
            self.element_types.update(map(type_name, elements))
        for element in elements:
            if type(element) is dict:
                for name, item in element.items():
                    self.children.setdefault(name, _Field()).add(item, document)
            else:
                self._add_scalar(element)

    def _add_scalar(self, value: Any) -> None:
        text = format_value(value)
        self.values[text if len(text) <= _VALUE_CHARACTERS else f"{text[:_VALUE_CHARACTERS]}…"] += 1
        if is_finite_number(value):
            self.numbers.append(value)
        elif type(value) is DatetimeMS:
            self.dates.append(value)

    def rows(self, path: tuple[str, ...]) -> list[Document]:
        """Describe the fields below this one, each followed by its own subfields."""
        rows = []
        for name, child in self.children.items():
            ordered = sorted(child.numbers, key=to_float) or sorted(child.dates, key=int)
            rows.append(
                {
                    "name": field_name((*path, name)),
                    "documents": len(child.documents),
                    "types": child.types.most_common(),
                    "elementTypes": [kind for kind, _ in child.element_types.most_common()],
                    "distinct": len(child.values),
                    "common": child.values.most_common(_COMMON_VALUES),
                    "range": ordered and [format_value(ordered[0]), format_value(ordered[-1])],
                }
            )
            rows += child.rows((*path, name))
        return rows


def infer(session: Session, request: Document) -> Document:
    """Return each field's types, frequency and typical values in a random sample."""
    sample = query_of(session, request).aggregate({"$sample": {"size": SAMPLE}})
    root = _Field()
    for number, document in enumerate(sample):
        root.add(document, number)
    rows = root.rows(())
    return {"sampled": len(sample), "fields": rows[:FIELDS_MAX], "more": len(rows) > FIELDS_MAX}
