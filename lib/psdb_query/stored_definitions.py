"""Compatibility with view pipelines and validators that earlier versions accepted and stored."""

from __future__ import annotations

from typing import Any


def upgraded(spec: Any) -> Any:
    """Rewrite a stored pipeline or validator so that it keeps its meaning.

    `{$sigmoid: [x]}` used to mean `{$sigmoid: x}`. In MongoDB the array itself is the operand,
    which is always an error, so the rewrite cannot change a definition that works there.
    """
    if type(spec) is list:
        return [upgraded(element) for element in spec]
    if type(spec) is not dict or "$literal" in spec or "$const" in spec:
        return spec
    operands = spec.get("$sigmoid")
    if len(spec) == 1 and type(operands) is list and len(operands) == 1:
        return {"$sigmoid": upgraded(operands[0])}
    return {name: upgraded(value) for name, value in spec.items()}
