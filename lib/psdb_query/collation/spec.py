"""Parsing and validation of collation specifications, and access to their sort keys.

As in MongoDB, the keys come from ICU (`psdb_query.collation.icu_keys`). If no build of PyICU is
installed, an approximation is used instead (`psdb_query.collation.fallback_keys`).
"""

from __future__ import annotations

import importlib
import warnings
from collections.abc import Callable
from functools import cache, cached_property, lru_cache
from typing import Any, Final, Literal

from msgspec import Struct

from psdb_base import optional
from psdb_base.documents.repeated_names import as_options
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.collation.tables import DEFAULTS, LOCALES, SEARCH_VARIANTS
from psdb_query.describe import text_of, type_name
from psdb_query.numeric import clamp_to_long

_VERSION: Final = "57.1"
"""The version of ICU's data that MongoDB 8.0 reports."""


class Collation(Struct, frozen=True, dict=True):
    """A validated collation other than the simple one.

    Attributes are MongoDB's options, with its defaults filled in.
    """

    locale: str
    case_level: bool = False
    case_first: Literal["upper", "lower", "off"] = "off"
    strength: int = 3
    numeric_ordering: bool = False
    alternate: Literal["non-ignorable", "shifted"] = "non-ignorable"
    max_variable: Literal["punct", "space"] = "punct"
    normalization: bool = False
    backwards: bool = False

    @cached_property
    def _key(self) -> Callable[[str], bytes]:
        return lru_cache(maxsize=4096)(_library().sort_keys(self))

    @classmethod
    def parse(cls, spec: Any) -> Collation | None:
        """Parse a collation document. Return None for the simple collation.

        Raises TypeMismatch (14), Location40414 if the locale is missing, Location40415 for an
        unknown field, and BadValue (2) for an unknown locale or an invalid value.
        """
        if spec.__class__ is not dict:
            message = (
                f"BSON field 'collation' is the wrong type '{type_name(spec)}', "
                "expected type 'object'"
            )
            raise MongoError(Code.TYPE_MISMATCH, message)
        if not spec:
            return None
        values = {
            name: _read_field(name, value)
            for name, value in as_options(spec, "collation").items()
            if value is not None or name not in _FIELD_TYPES or name == "backwards"
        }
        if "locale" not in values:
            message = "BSON field 'collation.locale' is missing but a required field"
            raise MongoError(40414, message)
        version = values.pop("version", None)
        locale = values.pop("locale")
        if locale == "simple":
            return None
        _check_locale(locale, spec)
        options = {_PYTHON_NAMES[name]: value for name, value in values.items()}
        collation = cls(locale=locale, **{**_defaults(locale), **options})
        if version is None:
            _check_option_combination(collation, spec)
        elif version != _VERSION:
            raise MongoError(
                Code.INCOMPATIBLE_COLLATION_VERSION,
                f"Requested collation version {version} but the only available collator version "
                f"was {_VERSION}. Requested collation spec: {text_of(spec)}",
            )
        return collation  # a specification with a version was validated before it was stored

    @property
    def is_supported(self) -> bool:
        """Whether the installed library orders the alphabet of the locale as MongoDB does."""
        return bool(_library().supports(self.locale))

    def document(self) -> Document:
        """Return the full specification, as `listIndexes` and `listCollections` show it."""
        names = {python: name for name, python in _PYTHON_NAMES.items()}
        out = {names[name]: getattr(self, name) for name in self.__struct_fields__ if name in names}
        return {"locale": self.locale, **out, "version": _VERSION}

    def sort_key(self, text: str) -> bytes:
        """Return a key that sorts like the string. Equal keys mean that strings compare equal."""
        return self._key(text)

    def comparison_with(self, text: str) -> Callable[[str], int]:
        """Return a function: -1, 0 or 1 as `text` sorts before, with or after its argument."""
        compare: Callable[[str], int] = _library().comparison_with(self, text)
        return compare


_PYTHON_NAMES: Final[dict[str, str]] = {
    "caseLevel": "case_level",
    "caseFirst": "case_first",
    "strength": "strength",
    "numericOrdering": "numeric_ordering",
    "alternate": "alternate",
    "maxVariable": "max_variable",
    "normalization": "normalization",
    "backwards": "backwards",
}

_FIELD_TYPES: Final[dict[str, str]] = {
    "alternate": "string",
    "backwards": "bool",
    "caseFirst": "string",
    "caseLevel": "bool",
    "locale": "string",
    "maxVariable": "string",
    "normalization": "bool",
    "numericOrdering": "bool",
    "strength": "number",
    "version": "string",
}
_CHOICES: Final[dict[str, tuple[str, ...]]] = {
    "alternate": ("non-ignorable", "shifted"),
    "caseFirst": ("upper", "lower", "off"),
    "maxVariable": ("punct", "space"),
}


def _read_field(name: str, value: Any) -> Any:
    expected_type = _FIELD_TYPES.get(name)
    if expected_type is None:
        raise MongoError(40415, f"BSON field 'collation.{name}' is an unknown field.")
    kind = type_name(value)
    is_number = kind in ("int", "long", "double", "decimal")
    if kind != expected_type and not (expected_type == "number" and is_number):
        expected = "[int, decimal, double, long]" if expected_type == "number" else expected_type
        plural = "types" if expected_type == "number" else "type"
        label = expected if expected_type == "number" else f"'{expected}'"
        message = (
            f"BSON field 'collation.{name}' is the wrong type '{kind}', expected {plural} {label}"
        )
        raise MongoError(Code.TYPE_MISMATCH, message)
    if name in _CHOICES and value not in _CHOICES[name]:
        message = f"Enumeration value '{value}' for field 'collation.{name}' is not a valid value."
        raise MongoError(Code.BAD_VALUE, message)
    if name == "strength":
        return _read_strength(value)
    return value


def _read_strength(value: Any) -> int:
    strength = clamp_to_long(value)
    if strength < 1:
        message = f"BSON field 'strength' value must be >= 1, actual value '{strength}'"
        raise MongoError(Code.BAD_VALUE, message)
    if strength > 5:
        message = f"BSON field 'strength' value must be <= 5, actual value '{strength}'"
        raise MongoError(Code.BAD_VALUE, message)
    return strength


def _check_option_combination(collation: Collation, spec: Document) -> None:
    """Raise BadValue (2) for options that have no effect at the collation's strength."""
    if collation.backwards and collation.strength == 1:
        message = f"'backwards' is invalid with 'strength' of 1 in: {text_of(spec)}"
        raise MongoError(Code.BAD_VALUE, message)
    if collation.case_first != "off" and not collation.case_level and collation.strength < 3:
        message = (
            "'caseFirst' is invalid unless 'caseLevel' is on or 'strength' is greater than 2 in: "
            f"{text_of(spec)}"
        )
        raise MongoError(Code.BAD_VALUE, message)


def _check_locale(locale: str, spec: Document) -> None:
    """Raise BadValue (2) unless the locale's name exactly matches one of ICU's."""
    base, at, variant = locale.partition("@collation=")
    if base not in LOCALES or (at and variant not in LOCALES[base]):
        raise MongoError(Code.BAD_VALUE, f"Field 'locale' is invalid in: {text_of(spec)}")


def _defaults(locale: str) -> dict[str, Any]:
    """Return the locale-specific defaults that differ from the general ones."""
    base, _, variant = locale.partition("@collation=")
    if variant in SEARCH_VARIANTS:
        return {"normalization": True}
    return DEFAULTS.get(base, {})


def sort_key_version() -> str:
    """Return the name and version of the library that makes the sort keys."""
    return str(_library().VERSION)


@cache
def _library() -> Any:
    """Select the implementation. ICU is not imported until a collation needs it."""
    if not optional.absence("icu"):
        try:
            importlib.import_module("icu")
        except ImportError as error:  # as after an upgrade of the system's ICU
            warnings.warn(f"{error}: {optional.PACKAGES['icu'].notice}", stacklevel=1)
        else:
            return importlib.import_module("psdb_query.collation.icu_keys")
    return importlib.import_module("psdb_query.collation.fallback_keys")
