"""The README's commands exist and can be run one after another."""

from __future__ import annotations

import re
import shlex

from e2e.docs.code_blocks import DEFAULT_PORT, ROOT, blocks
from psdb.cli.program import build_parser


def test_documented_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text(encoding="utf-8")
    for page in ("README.md", "docs/contributing.md"):
        text = (ROOT / page).read_text(encoding="utf-8")
        names = set(re.findall(r"(?:^|`)make ([\w-]+)", text, re.MULTILINE))
        assert len(names) > 1
        for name in names:
            assert re.search(rf"^{name}:", makefile, re.MULTILINE), f"{page}: make {name}"


def test_the_cluster_can_run_beside_the_first_server() -> None:
    (line,) = blocks("README.md", "sh", "A cluster")
    options = build_parser().parse_args(shlex.split(line)[1:])
    assert options.dbpath != "psdb-data"
    assert options.port - int(DEFAULT_PORT) > 20


def test_the_front_page_and_the_changelog_stay_short() -> None:
    for name, words in (("README.md", 800), ("CHANGELOG.md", 12_000)):
        assert len((ROOT / name).read_text(encoding="utf-8").split()) <= words
