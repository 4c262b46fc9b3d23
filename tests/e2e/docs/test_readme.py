"""The README's commands exist and can be run one after another."""

from __future__ import annotations

import itertools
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


def test_the_deployments_use_distinct_directories_and_ports() -> None:
    parser = build_parser()
    lines = [
        line
        for block in blocks("README.md", "sh", "Install it into your own environment")
        for line in block.splitlines()
        if line.startswith("psdb up ")
    ]
    found = [parser.parse_args(shlex.split(line, comments=True)[1:]) for line in lines]
    assert len(found) > 2
    assert len({options.dbpath for options in found}) == len(found)
    ports = sorted(options.port or int(DEFAULT_PORT) for options in found)
    assert all(after - before > 20 for before, after in itertools.pairwise(ports))
