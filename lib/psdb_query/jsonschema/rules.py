"""The compiled form of a `$jsonSchema`: rules that validate a value and explain a failure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_query.filters.types import NUMBER_CODES, type_code

type Check = Callable[[Any], bool]
type Explain = Callable[[Any], Document]

_APPLICABLE_TYPES: Final[dict[str, tuple[int, ...]]] = {
    **dict.fromkeys(("maximum", "minimum", "multipleOf"), NUMBER_CODES),
    **dict.fromkeys(("maxLength", "minLength", "pattern"), (2,)),
    **dict.fromkeys(("additionalProperties", "patternProperties", "properties"), (3,)),
    **dict.fromkeys(("dependencies", "maxProperties", "minProperties", "required"), (3,)),
    **dict.fromkeys(("additionalItems", "items", "maxItems", "minItems", "uniqueItems"), (4,)),
}
"""The type codes to which a keyword applies. Other keywords apply to all types."""
_ON_VALUES: Final = ("bsonType", "enum", "type")
"""The keywords that a missing field violates, but that MongoDB does not report for it."""


def applies(keyword: str, code: int | None) -> bool:
    """Return whether a keyword restricts values with a type code. None stands for any type."""
    return code is None or code in _APPLICABLE_TYPES.get(keyword, (code,))


class Rule(Struct, frozen=True):
    """One compiled keyword of a schema.

    Attributes:
        name: The keyword, reported as `operatorName`.
        check: Returns whether a value is valid. Values of inapplicable types are valid.
        explain: Returns the error details for an invalid value, without `operatorName`.
    """

    name: str
    check: Check
    explain: Explain

    def details(self, value: Any) -> Document:
        """Return the error details for an invalid value."""
        return {"operatorName": self.name, **self.explain(value)}


class Schema(Struct, frozen=True):
    """A compiled schema. A value is valid if it satisfies all rules."""

    rules: tuple[Rule, ...]
    title: str | None = None
    description: str | None = None
    declared_type: int | None = None
    """The first type code of `type` or `bsonType`."""

    def validates(self, value: Any) -> bool:
        for rule in self.rules:  # noqa: SIM110 -- a generator would cost a frame
            if not rule.check(value):
                return False
        return True

    def violations(self, value: Any) -> list[Document]:
        """Return the error details of each rule that a value violates."""
        return [
            rule.details(value)
            for rule in self.rules
            if not rule.check(value) and (value is not MISSING or rule.name not in _ON_VALUES)
        ]

    def violations_among(self, values: list[Any]) -> list[Document]:
        """Return the error details for the values that a dotted name reaches through arrays.

        As in a filter, a rule is satisfied if any of the values to which it applies satisfies it.
        """
        found = []
        for rule in self.rules:
            tested = [value for value in values if applies(rule.name, type_code(value))]
            if tested and not any(map(rule.check, tested)):
                found.append(rule.details(tested[0]))
        return found

    def labels(self) -> Document:
        """Return the title and description, if present."""
        out: Document = {}
        if self.title is not None:
            out["title"] = self.title
        if self.description is not None:
            out["description"] = self.description
        return out

    def explain(self, document: Document) -> Document:
        """Return the `details` of `errInfo` for a document that violates the schema."""
        return {
            "operatorName": "$jsonSchema",
            **self.labels(),
            "schemaRulesNotSatisfied": self.violations(document),
        }


def simple_rule(name: str, specified: Document, check: Check, reason: str) -> Rule:
    """Build a rule whose error details are a fixed reason and the offending value."""

    def explain(value: Any) -> Document:
        return {"specifiedAs": specified, "reason": reason, "consideredValue": value}

    return Rule(name, check, explain)
