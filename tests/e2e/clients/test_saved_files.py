"""Input files with misleading encodings or layouts."""

import pytest

from psdb.cli import config_file, program


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_configuration_that_was_pasted_from_a_page(tmp_path, encoding):
    clean, pasted = tmp_path / "clean.conf", tmp_path / "pasted.conf"
    clean.write_text("net:\n  port: 1234\n")
    pasted.write_text("net:\xa0\r\n\xa0\xa0port:\xa01234\r\n", encoding)
    flags = config_file.translate(["-f", str(pasted)]).flags
    assert flags == config_file.translate(["-f", str(clean)]).flags != []


def test_a_title_above_one_column_is_reported(tmp_path, server, capsys):
    table = tmp_path / "titled.csv"
    table.write_text("Our customers\n\nmail\na@example.org\n")
    assert program.main(["import", str(table), "--uri", server.uri, "--db", "titled"]) == 0
    assert "line 1: 'Our customers' is taken for a column name" in capsys.readouterr().err
