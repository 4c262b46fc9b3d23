"""Input files with misleading encodings or layouts."""

import pytest

from psdb.cli import program
from psdb.directory import key_file
from psdb.launch import first_user
from psdb.launch.options import config_file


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


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_byte_order_mark_is_no_part_of_a_secret(tmp_path, encoding):
    file = tmp_path / "secret"
    file.write_text("abcdefgh\r\n", encoding)
    file.chmod(0o600)
    assert first_user._value({"PASSWORD_FILE": str(file)}, "PASSWORD") == "abcdefgh"
    assert key_file.read_keys(str(file)) == (b"abcdefgh",)
    assert key_file.is_key(file.read_bytes())


def test_a_file_in_a_code_page_is_refused_with_the_remedy(tmp_path):
    file = tmp_path / "secret"
    file.write_text("one\ncaf\xe9s\n", "cp1252")
    file.chmod(0o600)
    for read in (
        lambda name: first_user._value({"PASSWORD_FILE": name}, "PASSWORD"),
        lambda name: config_file.translate(["-f", name]),
        key_file.read_keys,
    ):
        with pytest.raises(Exception, match="line 2 is not valid UTF-8 text; save the file as"):
            read(str(file))
