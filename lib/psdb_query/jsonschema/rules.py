"""The compiled form of a `$jsonSchema`: rules that validate a value and explain a failure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

from msgspec import Struct

from psdb_base.values import Document
from psdb_query.describe import type_name
from psdb_query.filters.types import type_code

Check: TypeAlias = Callable[[Any], bool]
Explain: TypeAlias = Callable[[Any], Document]


class Rule(Struct, frozen=True):
    """One compiled keyword of a schema.

    Attributes:
        name: The keyword, reported as `operatorName`.
        check: Returns whether a value is valid. Values of inapplicable types are valid.
        explain: Returns the error details for an invalid value, without `operatorName`.
        applies: The type codes to which the rule applies, or an empty tuple for all types.
        mismatch: Returns the error details for a value of another type, for use when the schema
            declares one of the types in `applies`.
    """

    name: str
    check: Check
    explain: Explain
    applies: tuple[int, ...] = ()
    mismatch: Explain | None = None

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
        out = []
        for rule in self.rules:
            if not rule.check(value):
                out.append(rule.details(value))
            elif self._mismatched(rule, value):
                assert rule.mismatch is not None
                out.append({"operatorName": rule.name, **rule.mismatch(value)})
        return out

    def _mismatched(self, rule: Rule, value: Any) -> bool:
        """Return whether a rule for the declared type received a value of another type."""
        if rule.mismatch is None or self.declared_type not in rule.applies:
            return False
        return type_code(value) not in rule.applies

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


def simple_rule(
    name: str,
    specified: Document,
    check: Check,
    reason: str,
    applies: tuple[int, ...] = (),
    expected: tuple[str, ...] = (),
) -> Rule:
    """Build a rule whose error details are a fixed reason and the offending value.

    `expected` lists the type names to report if the value has a different type.
    """

    def explain(value: Any) -> Document:
        return {"specifiedAs": specified, "reason": reason, "consideredValue": value}

    def mismatch(value: Any) -> Document:
        many = len(expected) > 1
        return {
            "specifiedAs": specified,
            "reason": "type did not match",
            "consideredType": type_name(value),
            ("expectedTypes" if many else "expectedType"): list(expected) if many else expected[0],
            "consideredValue": value,
        }

    return Rule(name, check, explain, applies, mismatch if expected else explain)
