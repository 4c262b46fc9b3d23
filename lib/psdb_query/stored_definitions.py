"""Compatibility with view pipelines and validators that earlier versions accepted and stored."""

from __future__ import annotations

from typing import Any

from psdb_query import jsonschema


def upgraded(spec: Any) -> Any:
    """Rewrite a stored pipeline or validator so that it keeps its meaning.

    `{$sigmoid: [x]}` used to mean `{$sigmoid: x}`. In MongoDB the array itself is the operand,
    which is always an error, so the rewrite cannot change a definition that works there.

    The parts of `encrypt` and `encryptMetadata` that constrain no value used to go unchecked, so
    they are left out.

    A ring could end with another name of its first point, such as longitude 180 for -180.
    """
    if type(spec) is list:
        return [upgraded(element) for element in spec]
    if type(spec) is not dict or "$literal" in spec or "$const" in spec:
        return spec
    operands = spec.get("$sigmoid")
    if len(spec) == 1 and type(operands) is list and len(operands) == 1:
        return {"$sigmoid": upgraded(operands[0])}
    copy = {name: upgraded(value) for name, value in spec.items()}
    if "$jsonSchema" in copy:
        _without_driver_options(copy)
    if "$geometry" in copy:
        _close_rings(copy["$geometry"])
    return copy


def _close_rings(shape: Any) -> None:
    match shape:
        case {"type": "Polygon", "coordinates": list(rings)}:
            for ring in rings:
                if type(ring) is list and ring:
                    ring[-1] = ring[0]
        case {"type": "MultiPolygon", "coordinates": list(parts)}:
            for part in parts:
                _close_rings({"type": "Polygon", "coordinates": part})
        case {"type": "GeometryCollection", "geometries": list(parts)}:
            for part in parts:
                _close_rings(part)


def _without_driver_options(query: dict[str, Any]) -> None:
    for schema in jsonschema.encryption.encrypting_schemas(query):
        schema.pop("encryptMetadata", None)
        if type(options := schema.get("encrypt")) is dict:
            options.pop("algorithm", None)
            options.pop("keyId", None)
            if type(names := options.get("bsonType")) is list:
                options["bsonType"] = list(dict.fromkeys(map(str, names)))
