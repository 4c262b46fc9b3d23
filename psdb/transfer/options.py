"""Options of import and export. In the reading options, None means "detect from the input"."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

_TEXT: Final = ("CSV or TSV",)
_TABLES: Final = (*_TEXT, "a workbook")
_PARTITIONED: Final = (*_TABLES, "Parquet")
_FILES: Final = (*_TEXT, "JSON", "a data file")
_UNESCAPING: Final = "--unescapeFormulas or --noUnescapeFormulas"


@dataclass(frozen=True, kw_only=True)
class ReadOptions:
    """How to turn a file into documents. Metadata has a flag, and the inputs that it applies to."""

    format: Literal["csv", "json", "psdb", "tsv"] | None = field(
        default=None, metadata={"--type": _FILES}
    )
    """Workbooks are always recognized by their content."""
    encoding: str | None = field(default=None, metadata={"--encoding": (*_TEXT, "JSON")})

    json_array: bool = field(default=False, metadata={"--jsonArray": ["JSON"]})
    """Require a JSON array."""
    legacy: bool = field(default=False, metadata={"--legacy": ["JSON"]})
    """Accept mongo shell notation and Extended JSON v1."""

    delimiter: str | None = field(default=None, metadata={"--delimiter": _TEXT})
    decimal: Literal[".", ","] | None = field(default=None, metadata={"--decimal": _PARTITIONED})
    sheet: str | None = field(default=None, metadata={"--sheet": ["a workbook"]})
    skip_lines: int | None = field(default=None, metadata={"--skipLines": _TABLES})
    """The number of lines above the header, or above the data if `fields` is given."""
    header_line: bool = field(default=False, metadata={"--headerline": _TABLES})
    """Require a header. A table has one anyway unless `fields` is given."""
    fields: Sequence[str] = field(default=(), metadata={"--fields": _TABLES})
    columns_have_types: bool = field(default=False, metadata={"--columnsHaveTypes": _TABLES})
    is_seed: bool = False
    """No flag can settle a doubt, so a doubtful column stays text. A heading may have a type."""
    column_types: Mapping[str, str] = field(
        default_factory=dict, metadata={"--columnType": _PARTITIONED}
    )
    """Types such as `string` or `date(2006-01-02)` by column name; `*` stands for all others."""
    parse_grace: Literal["autoCast", "skipField", "skipRow", "stop"] = "stop"
    basic_types: bool = False
    """Infer no dates, nulls or decimals, and use the collection's types only in a merge."""
    date_order: Literal["dmy", "mdy"] | None = field(
        default=None, metadata={"--dateOrder": _PARTITIONED}
    )
    totals: Literal["keep", "skip", "stop"] = field(default="stop", metadata={"--totals": _TABLES})
    ignore_blanks: bool = field(default=False, metadata={"--ignoreBlanks": _TABLES})
    array_index_fields: bool = field(default=False, metadata={"--useArrayIndexFields": _TABLES})
    literal_names: bool = field(default=False, metadata={"--literalNames": _TABLES})
    """Take each heading for the name of a top-level field, exactly as it is written."""
    unescape_formulas: bool | None = field(default=None, metadata={_UNESCAPING: _TEXT})
    """Reverses the export with the same `escape_formulas`."""
    omitted_columns: Sequence[str] = field(default=(), metadata={"--omitColumn": ["Parquet"]})
    drop: bool = False
    """The input replaces the collection, whose types may be those of a mistaken import."""
    keep_cells: bool = False
    """Keep a table's cells, which the modes other than `insert` compare with stored values."""


@dataclass(frozen=True, kw_only=True)
class WriteOptions:
    """How to write imported documents to a collection."""

    mode: Literal["delete", "insert", "merge", "upsert"] = "insert"
    upsert_fields: Sequence[str] = ("_id",)
    drop: bool = False
    allow_empty: bool = False
    """Drop the collection even if the input has no documents."""
    overwrite: bool = False
    """Merge an exported workbook like any other table, without regard to later changes."""
    ordered: bool = False
    """Write in input order and stop at the first failure."""
    bypass_validation: bool = False
    keeps_empty_timestamps: bool = False
    """Whether a write keeps a top-level `Timestamp(0, 0)`, which `mongoimport` does not."""
    workers: int = 1
    """Concurrent batches. Only unordered inserts use more than one."""


@dataclass(frozen=True, kw_only=True)
class ExportOptions:
    """Which documents to export, and in which format."""

    query: str | None = None
    pipeline: str | None = None
    sort: str | None = None
    skip: int = 0
    limit: int = 0
    force_table_scan: bool = False
    fields: Sequence[str] = ()
    """Dotted paths. If empty, a table gets a column for every field of the result."""

    format: Literal["csv", "json", "parquet", "tsv", "xlsx"] = "json"
    canonical: bool = False
    json_array: bool = False
    pretty: bool = False
    header_line: bool = True
    escape_formulas: bool | None = None
    """True escapes all that a spreadsheet evaluates, and None only what can call something."""
    uuid: str | None = None
    """The UUID of the collection, with which a workbook records its cells for a later merge."""
    is_computed: bool = False
    """The values may not be stored ones, so a workbook records only that it cannot be merged."""


def split_names(text: str | None) -> tuple[str, ...]:
    """Split a comma-separated list of field names."""
    return tuple(name.strip() for name in (text or "").split(",") if name.strip())
