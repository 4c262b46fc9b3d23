"""Validation of options for MongoDB's storage engines, which PSDB stores but does not use."""

from __future__ import annotations

import re
from typing import Any, Final

from psdb_base.errors import Code, MongoError

_ENGINES: Final = ("inMemory", "psdb", "wiredTiger")
_SETTINGS: Final = frozenset(
    (
        "access_pattern_hint", "allocation_size", "app_metadata", "assert", "block_allocation",
        "block_compressor", "cache_resident", "checksum", "colgroups", "collator", "columns",
        "dictionary", "encryption", "exclusive", "extractor", "format", "huffman_key",
        "huffman_value", "ignore_in_memory_cache_size", "immutable", "import",
        "internal_item_max", "internal_key_max", "internal_key_truncate", "internal_page_max",
        "key_format", "key_gap", "leaf_item_max", "leaf_key_max", "leaf_page_max",
        "leaf_value_max", "log", "lsm", "memory_page_image_max", "memory_page_max",
        "os_cache_dirty_max", "os_cache_max", "prefix_compression", "prefix_compression_min",
        "readonly", "source", "split_deepen_min_child", "split_deepen_per_child", "split_pct",
        "tiered_storage", "type", "value_format", "verbose", "write_timestamp_usage",
    )
)  # fmt: skip
"""The configuration keys of a WiredTiger table."""
_SETTING: Final = re.compile(
    r"\s*([a-z_]+)\s*(?:[=:]\s*(\([^()]*\)|\[[^][]*\]|[^,()\[\]{}]*))?(?:,|$)"
)
_SIZE: Final = re.compile(r"\d+[BKMGTPbkmgtp]?[Bb]?")
_COMPRESSORS: Final = ("", "none", "snappy", "zlib", "zstd")


def check_engine_options(options: Any) -> None:
    """Validate a `storageEngine` option: `{wiredTiger: {configString: "name=value,…"}}`.

    Raises InvalidOptions (72) for an unknown engine or option, and BadValue (2), TypeMismatch (14)
    or FailedToParse (9) for a malformed value.
    """
    for engine, settings in options.items():
        if engine not in _ENGINES:
            raise MongoError(
                Code.INVALID_OPTIONS, f"{engine} is not a registered storage engine for this server"
            )
        if type(settings) is not dict:
            raise MongoError(
                Code.BAD_VALUE, f"'storageEngine.{engine}' has to be an embedded document."
            )
        for name, value in settings.items():
            if name != "configString":
                raise MongoError(
                    Code.INVALID_OPTIONS,
                    f"'{name}' is not a supported option in storageEngine.{engine}",
                )
            if type(value) is not str:
                raise MongoError(Code.TYPE_MISMATCH, "'configString' must be a string.")
            _check_configuration(value)


def _check_configuration(text: str) -> None:
    if "\0" in text:
        raise MongoError(
            Code.FAILED_TO_PARSE, "malformed 'configString' value: it has an embedded null"
        )
    at = 0
    while at < len(text):
        found = _SETTING.match(text, at)
        if found is None or found[1] not in _SETTINGS:
            raise MongoError(Code.BAD_VALUE, f"22: Invalid argument: {text}")
        at = found.end()
        value = (found[2] or "").strip()
        if (found[1].endswith(("_size", "_max")) and not _SIZE.fullmatch(value)) or (
            found[1] == "block_compressor" and value not in _COMPRESSORS
        ):
            raise MongoError(
                Code.BAD_VALUE, f"22: Invalid argument: invalid value for key '{found[1]}'"
            )
