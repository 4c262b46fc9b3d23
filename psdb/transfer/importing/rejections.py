"""Describes a rejected write in one line that names the field, the rule and the value."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from psdb.transfer.errors import listing
from psdb.transfer.extended_json.writer import to_json

_VIOLATIONS_MAX: Final = 5
_VALUE_CHARACTERS: Final = 80
_NESTED: Final = (
    "clausesNotSatisfied",
    "clausesSatisfied",
    "details",
    "failingDependencies",
    "propertiesNotSatisfied",
    "schemaRulesNotSatisfied",
    "schemasNotSatisfied",
)
_STEPS: Final = ("propertyName", "failingProperty", "itemIndex")
_ALTERNATIVES: Final = frozenset({"$or", "anyOf", "oneOf"})


def describe_rejection(error: Mapping[str, Any]) -> str:
    """Return the message of a write error, with the violations that a validator has reported."""
    details = (error.get("errInfo") or {}).get("details")
    violations = list(_violations(details, ()))
    message = str(error["errmsg"])
    return f"{message}: {listing(violations, _VIOLATIONS_MAX, '; ')}" if violations else message


def _violations(node: Any, path: tuple[str, ...]) -> Iterator[str]:
    if isinstance(node, list):
        for item in node:
            yield from _violations(item, path)
    if not isinstance(node, dict):
        return
    path += tuple(str(node[step]) for step in _STEPS if step in node)
    found = [text for name in _NESTED for text in _violations(node.get(name), path)]
    if found and node.get("operatorName") in _ALTERNATIVES:
        found = [" or ".join(found)]
    note = f" ({node['description']})" if "description" in node and path else ""
    yield from (text + note for text in found or _own_violations(node, path))


def _own_violations(node: dict[str, Any], path: tuple[str, ...]) -> Iterator[str]:
    operator, rule = node.get("operatorName"), node.get("specifiedAs")
    if "missingProperties" in node:
        for name in node["missingProperties"]:
            keyword = operator or "dependencies"
            yield f"{'.'.join((*path, name))} is missing, which violates {keyword}"
    elif isinstance(node.get("additionalProperties"), list):
        for name in node["additionalProperties"]:
            yield f"{'.'.join((*path, name))} is present, which violates {_text(rule)}"
    elif operator is not None:
        if operator.startswith("$") and isinstance(rule, dict) and len(rule) == 1:
            ((field, condition),) = rule.items()
            if not field.startswith("$"):
                path = (field,)
                rule = condition if isinstance(condition, dict) else {operator: condition}
        subject = ".".join(path) or "the document"
        values = [node[name] for name in ("consideredValue", "consideredValues") if name in node]
        violated = operator if rule is None else _text(rule)
        if values:
            yield f"{subject} is {_text(values[0])}, which violates {violated}"
        else:
            yield f"{subject} violates {violated} ({node.get('reason', 'no match')})"


def _text(value: Any) -> str:
    text = to_json(value)
    return text if len(text) <= _VALUE_CHARACTERS else f"{text[:_VALUE_CHARACTERS]}…"
