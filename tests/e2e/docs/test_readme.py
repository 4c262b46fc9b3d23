"""The README's commands, typed as written and one after the other."""

from __future__ import annotations

import itertools
import re
import shlex

from e2e.docs.typed import DEFAULT_PORT, ROOT, blocks, run_python, session
from psdb.cli.options import build_parser
from support.servers import Server


def test_the_first_documents(server: Server) -> None:
    (typing,) = blocks("README.md", "python", "Start")
    for _ in range(2):
        with session() as names:
            run_python(typing, {DEFAULT_PORT: server.port}, names)
            names["things"].drop()  # type: ignore[attr-defined]


def test_make_has_what_the_pages_tell_to_make() -> None:
    makefile = (ROOT / "Makefile").read_text(encoding="utf-8")
    for page in ("README.md", "docs/contributing.md"):
        text = (ROOT / page).read_text(encoding="utf-8")
        names = set(re.findall(r"(?:^|`)make ([\w-]+)", text, re.MULTILINE))
        assert len(names) > 1
        for name in names:
            assert re.search(rf"^{name}:", makefile, re.MULTILINE), f"{page}: make {name}"


def test_clusters_do_not_get_in_each_others_way() -> None:
    """Whoever types one command after another, `make run` first, finds folder and ports free."""
    parser = build_parser()
    lines = [
        line
        for block in blocks("README.md", "sh", "Start")
        for line in block.splitlines()
        if line.startswith(".venv/bin/psdb up ")
    ]
    found = [parser.parse_args(shlex.split(line)[1:]) for line in ["psdb up", *lines]]
    assert len(found) > 2
    assert len({options.dbpath for options in found}) == len(found)
    ports = sorted(options.port or int(DEFAULT_PORT) for options in found)
    assert all(after - before > 20 for before, after in itertools.pairwise(ports))
