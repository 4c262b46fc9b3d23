"""The syntax of MongoDB's configuration files.

MongoDB reads YAML as a list of options rather than as a mapping: sections with the same name are
merged, an option may appear only once, and every value is text until its option interprets it. An
older format has a `flag=value` line for each option.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from psdb.terminal.errors import UsageError
from psdb_base import libraries
from psdb_base.text_files import TextError, read_text_file

type Setting = tuple[str, Any]
"""An option's dotted name with its text, a list of texts, or None; or a flag with its text."""

_OLD_FORMAT: Final = re.compile(r"(?:\s|#.*\n)*[\w.]+[ \t]*=")
_PASTED: Final = re.compile(r"^[ \xa0]*(\w+:[ \xa0]*)?", re.MULTILINE)
"""Indentation and key separators, where text pasted from a web page has no-break spaces."""
_DEPTH_MAX: Final = 16
"""Deeper than any option. It ends the walk through an alias that contains itself."""
_TRUE: Final = ("true", "yes", "on", "1")
_FALSE: Final = ("false", "no", "off", "0")


class ConfigError(UsageError):
    """The configuration file is unreadable or contains an unsupported option."""


def read_settings(path: str) -> list[Setting]:
    """Return the options in a file. Raises ConfigError if it is unreadable or ambiguous."""
    try:
        text = read_text_file(path)
    except (OSError, TextError) as error:
        raise ConfigError(f"cannot read the configuration file {path}: {error}") from None
    text = _PASTED.sub(lambda match: match[0].replace("\xa0", " "), text)
    try:
        return _unique(_flags(text) if _OLD_FORMAT.match(text) else _yaml_options(text))
    except ConfigError as error:
        raise ConfigError(f"{path}: {error}") from None


def boolean(value: Any) -> bool:
    if type(value) is not str or value.lower() not in (*_TRUE, *_FALSE):
        raise ConfigError("must be true or false")
    return value.lower() in _TRUE


def _unique(options: Iterator[Setting]) -> list[Setting]:
    settings, names = list(options), set()
    for name, _ in settings:
        if name in names and name != "--setParameter":
            raise ConfigError(f"duplicate key: {name.lstrip('-')}")
        names.add(name)
    for name, value in settings:
        if value is None and any(other.startswith(f"{name}.") for other in names):
            raise ConfigError(f"the section '{name}' is repeated without options; remove it")
    return settings


def _flags(text: str) -> Iterator[Setting]:
    for number, line in enumerate(text.splitlines(), 1):
        name, equals, value = line.partition("#")[0].partition("=")
        if equals:
            yield f"--{name.strip()}", value.strip()
        elif name.strip():
            raise ConfigError(f"line {number} does not have the form name=value")


def _yaml_options(text: str) -> Iterator[Setting]:
    try:
        documents = [
            node
            for node in libraries.yaml.compose_all(text, libraries.yaml.SafeLoader)
            if not _is_null(node)
        ]
    except (libraries.yaml.YAMLError, RecursionError) as error:
        raise ConfigError(f"not valid YAML: {' '.join(str(error).split())}") from None
    if len(documents) > 1:
        # MongoDB ignores all but the first, which could drop an option that restricts access.
        raise ConfigError("the options must be in one YAML document; remove the line '---'")
    for document in documents:
        if document.id != "mapping":
            raise ConfigError("the file must contain a YAML mapping of options")
        if [key.value for key, _ in document.value].count("setParameter") > 1:
            raise ConfigError("duplicate key: setParameter")  # one option, whose value is a mapping
        yield from _flattened(document, ())


def _flattened(mapping: Any, section: tuple[str, ...]) -> Iterator[Setting]:
    for key, node in mapping.value:
        if key.id != "scalar" or len(section) > _DEPTH_MAX:
            raise ConfigError(f"line {key.start_mark.line + 1} does not name an option")
        path = (*section, key.value)
        name = ".".join(section if key.value == "value" and section else path)
        if node.id == "mapping":
            yield from _flattened(node, path)
        elif node.id == "sequence":
            yield name, [item.value for item in node.value]
        elif name.startswith("setParameter.") and node.tag.endswith(":bool"):
            yield name, str(boolean(node.value)).lower()
        else:
            yield name, None if _is_null(node) else node.value


def _is_null(node: Any) -> bool:
    return bool(node.tag.endswith(":null"))
