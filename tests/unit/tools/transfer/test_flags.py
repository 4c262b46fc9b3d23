"""The flags of import and export reach the options, which take most of them by name."""

from __future__ import annotations

from typing import Any

from psdb.cli.program import build_parser
from psdb.commands import export, import_
from psdb.transfer.options import WriteOptions


def defaults(options: Any) -> set[str]:
    return {name for name, value in vars(type(options)()).items() if vars(options)[name] == value}


def test_the_flags_of_import() -> None:
    line = """import --type csv --encoding cp1252 --jsonArray --legacy --delimiter ; --decimal ,
        --sheet a --skipLines 1 --headerline --fields a --columnsHaveTypes --columnType a=string
        --parseGrace skipRow --basicTypes --dateOrder dmy --totals keep --ignoreBlanks
        --useArrayIndexFields --literalNames --unescapeFormulas --omitColumn a --drop"""
    flags = build_parser().parse_args(line.split())
    assert defaults(import_._read_options(flags, WriteOptions(mode="merge"))) == {"is_seed"}


def test_the_flags_of_export() -> None:
    line = """export -c a --type csv --fields a --query {} --sort {} --skip 1 --limit 1 --pretty
        --forceTableScan --jsonFormat canonical --jsonArray --noHeaderLine --escapeFormulas"""
    flags = build_parser().parse_args(line.split())
    assert defaults(export._export_options(flags)) == {"is_computed", "pipeline", "uuid"}
