"""The statements of the manual that can be checked against the code."""

from __future__ import annotations

import argparse
import ast
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
BESIDE_CODE = [
    path
    for directory in ("bench", "configsvr", "lib", "psdb", "router", "shardsvr", "tests")
    for path in sorted((ROOT / directory).rglob("README.md"))
]
PAGES = {
    path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8")
    for path in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")), *BESIDE_CODE]
}
ARCHITECTURE = PAGES["docs/internals/architecture.md"]
CLI = PAGES["docs/reference/cli.md"]
ERRORS = PAGES["docs/reference/errors.md"]
RUNNING = PAGES["docs/guides/running.md"]
SOURCE_MAP = PAGES["docs/internals/source-map.md"]
TESTS = PAGES["tests/README.md"]
SOURCE_ROOTS = (".", "lib", "router", "shardsvr", "configsvr")


def section(text: str, heading: str) -> str:
    return text.split(f"\n## {heading}\n", 1)[1].split("\n## ", 1)[0]


def defined(path: Path) -> set[str]:
    """Return the names a module defines, methods as `Class.method`."""
    names: set[str] = set()
    for node in ast.parse(path.read_text(encoding="utf-8")).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(node.name)
        if isinstance(node, ast.ClassDef):
            names |= {
                f"{node.name}.{item.name}"
                for item in node.body
                if isinstance(item, ast.FunctionDef | ast.AsyncFunctionDef)
            }
        targets = [node.target] if isinstance(node, ast.AnnAssign) else getattr(node, "targets", ())
        names |= {target.id for target in targets if isinstance(target, ast.Name)}
    return names


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("page", PAGES)
def test_source_references_exist(page: str) -> None:
    places = re.findall(r"`([\w/.]+\.py)(?::([\w.]+))?`", PAGES[page])
    wrong = []
    for name, place in places:
        path = ROOT / name
        if not path.exists():
            wrong.append(name)
        elif place and place not in defined(path):
            wrong.append(f"{name}:{place}")
    assert not wrong, "\n".join(wrong)
    assert page != "docs/internals/source-map.md" or len(places) > 10


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("page", PAGES)
def test_directories_exist(page: str) -> None:
    for name in re.findall(r"`((?:[a-z_]+/)+)`", PAGES[page]):
        assert (ROOT / name).is_dir(), name


def test_every_package_is_described() -> None:
    packages = [
        path.parent.name for root in SOURCE_ROOTS for path in ROOT.glob(f"{root}/*/__init__.py")
    ]
    assert len(packages) > 8
    for name in packages:
        assert f"| `{name}` |" in ARCHITECTURE, name


def flags_of(command: str) -> set[str]:
    """Return the flags that `psdb COMMAND --help` shows."""
    from psdb.cli.program import build_parser

    parser = build_parser()
    (choices,) = (
        action.choices
        for action in parser._actions
        if isinstance(action, argparse._SubParsersAction)
    )
    return {
        option
        for action in choices[command]._actions
        if action.help != argparse.SUPPRESS
        for option in action.option_strings
        if option.startswith("--")
    }


def test_every_flag_is_described_and_no_other() -> None:
    commands = re.findall(r"^## psdb (\w+)$", CLI, re.MULTILINE)
    assert {"up", "router", "shardsvr", "configsvr"} < set(commands)
    for command in commands:
        text = section(CLI, f"psdb {command}")
        for shared in re.findall(r"\[(\w+ options)\]\(#", text):
            text += section(CLI, shared.capitalize())
        rows = [line for line in text.splitlines() if line.startswith("| `-")]
        described = {flag for row in rows for flag in re.findall(r"--[\w-]+", row.split("`")[1])}
        assert described | {"--verbose"} == flags_of(command) - {"--help"}, command


def test_documented_command_lines_parse() -> None:
    from psdb.cli.program import build_parser

    lines = [
        line
        for text in PAGES.values()
        for block in re.findall(r"```sh\n(.*?)```", text, re.DOTALL)
        for line in block.replace("\\\n", " ").splitlines()
        if line.startswith("psdb ")
    ]
    assert len(lines) > 20
    for line in lines:
        build_parser().parse_args(shlex.split(line.rstrip("&"), comments=True)[1:])


def test_error_names_match_their_codes() -> None:
    from psdb_base.errors import code_name

    pairs = re.findall(r"`([A-Z]\w+) \((\d+)\)`", "".join(PAGES.values()))
    assert len(pairs) > 20
    assert {(name, code) for name, code in pairs if code_name(int(code)) != name} == set()


def test_documented_defaults_match_the_code() -> None:
    from psdb.launch.options.server_options import DEFAULT_PORTS
    from psdb_store.files.checkpoint_schedule import CheckpointSchedule
    from psdb_store.options import StoreOptions

    for port in DEFAULT_PORTS.values():
        assert str(port) in RUNNING
    options = StoreOptions()
    limits = PAGES["docs/reference/limits.md"]
    assert f"every {options.checkpoint_seconds:g} seconds" in limits
    limit = CheckpointSchedule(options, 0, None)._log_bytes_max
    assert f"{limit // 2**20} MiB for {options.cache_bytes // 2**20} MB" in limits
    assert f"{options.oplog_bytes // 2**20} MiB" in RUNNING


def test_the_changelog_begins_with_the_reported_version() -> None:
    from psdb import __version__

    text = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    heading = "Unreleased" if ".dev" in __version__ else __version__
    assert re.search(r"^## (\S+)", text, re.MULTILINE)[1] == heading


def test_every_exit_code_is_described() -> None:
    from psdb.terminal import exit_codes

    codes = {0, *(value for name, value in vars(exit_codes).items() if name.startswith("EXIT_"))}
    table = section(ERRORS, "Exit codes")
    assert {int(code) for code in re.findall(r"^\| (\d+) ", table, re.MULTILINE)} == codes


def test_every_log_id_of_the_store_is_described() -> None:
    text = "".join(
        path.read_text(encoding="utf-8") for path in (ROOT / "lib/psdb_store").rglob("*.py")
    )
    ids = set(re.findall(r"\b(7100\d{3})\b", text))
    assert ids
    assert ids <= set(re.findall(r"\b(7100\d{3})\b", ERRORS))


def test_parameters_that_can_be_set_are_described() -> None:
    from psdb_server.parameters import PARAMETERS

    settable = {name for name, row in PARAMETERS.items() if row.at_startup or row.at_runtime}
    text = PAGES["docs/reference/parameters.md"]
    without_effect = {name for name in settable if PARAMETERS[name].idle}
    assert without_effect == set(re.findall(r"`(\w+)`", section(text, "Parameters without effect")))
    rows = re.findall(r"^\| `(\w+)` \|(.*?)\| (.*?) \|", section(text, "Parameters"), re.MULTILINE)
    assert {name for name, _, _ in rows} == settable - without_effect
    times = {"any time": (True, True), "startup": (True, False), "run time": (False, True)}
    for name, default, when in rows:
        parameter = PARAMETERS[name]
        assert default.strip() in ("", str(parameter.default).lower()), name
        assert times[when] == (parameter.at_startup, parameter.at_runtime), name


def anchors(text: str) -> set[str]:
    """Return the names that a page's headings can be linked by."""
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in headings}


def test_links_resolve() -> None:
    wrong = []
    for name, text in PAGES.items():
        page = ROOT / name
        for target in re.findall(r"\]\(([^)\s]+)\)", text):
            path, _, anchor = target.partition("#")
            if "://" in target or target.startswith("mailto:"):
                continue
            other = page.parent / path if path else page
            if not other.exists():
                wrong.append(f"{name}: {target}")
            elif anchor and anchor not in anchors(other.read_text(encoding="utf-8")):
                wrong.append(f"{name}: {target}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.long
def test_the_site_builds_in_strict_mode(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "index.html").exists()


def test_every_directory_is_described() -> None:
    done = subprocess.run(
        ["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if done.returncode:
        pytest.skip("not a git checkout")
    files = [name.split("/") for name in done.stdout.splitlines()]
    directories = {parts[0] for parts in files if len(parts) > 1 and not parts[0].startswith(".")}
    areas = {parts[1] for parts in files if parts[0] == "tests" and len(parts) > 2}
    assert areas
    missing = [name for name in sorted(directories) if f"`{name}/`" not in SOURCE_MAP]
    missing += [name for name in sorted(areas) if f"`tests/{name}`" not in TESTS]
    assert not missing
