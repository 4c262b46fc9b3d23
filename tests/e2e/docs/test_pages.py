"""The pages of `docs/` against the code they speak of."""

from __future__ import annotations

import argparse
import ast
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
ARCHITECTURE = (ROOT / "docs/architecture.md").read_text(encoding="utf-8")
OPERATIONS = (ROOT / "docs/operations.md").read_text(encoding="utf-8")
CONTRIBUTING = (ROOT / "docs/contributing.md").read_text(encoding="utf-8")
PAGES = {
    path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8")
    for path in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
}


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


@pytest.mark.parametrize("page", PAGES)
def test_places_in_the_code_exist(page: str) -> None:
    places = re.findall(r"`([\w/.]+\.py)(?::([\w.]+))?`", PAGES[page])
    wrong = []
    for name, place in places:
        path = ROOT / name
        if not path.exists():
            wrong.append(name)
        elif place and place not in defined(path):
            wrong.append(f"{name}:{place}")
    assert not wrong, "\n".join(wrong)
    assert page != "docs/architecture.md" or len(places) > 40


@pytest.mark.parametrize("page", [page for page in PAGES if "decisions/" not in page])
def test_folders_exist(page: str) -> None:
    for name in re.findall(r"`((?:[a-z_]+/)+)`", PAGES[page]):
        assert (ROOT / name).is_dir(), name


def test_every_package_is_described() -> None:
    packages = [path.parent.name for path in ROOT.glob("*/__init__.py")]
    assert len(packages) > 8
    for name in packages:
        assert f"| `{name}` |" in ARCHITECTURE, name


def flags_of(command: str) -> set[str]:
    """Return the flags that `psdb COMMAND --help` shows."""
    from psdb.cli.options import build_parser

    parser = build_parser()
    (choices,) = (
        action.choices
        for action in parser._actions
        if isinstance(action, argparse._SubParsersAction)
    )
    return {
        option
        for action in choices[command]._actions
        if action.help not in (argparse.SUPPRESS, None)
        for option in action.option_strings
        if option.startswith("--")
    }


def test_every_flag_is_described_and_no_other() -> None:
    shown = {
        flag for command in ("up", "router", "shardsvr", "configsvr") for flag in flags_of(command)
    } - {"--help"}
    table = OPERATIONS.split("\n## Flags", 1)[1].split("\n## ", 1)[0]
    table += (ROOT / "docs/security.md").read_text(encoding="utf-8").split("\n## TLS", 1)[1]
    rows = [line for line in table.splitlines() if line.startswith("| `-")]
    described = {flag for row in rows for flag in re.findall(r"--\w+", row.split("|")[1])}
    assert described == shown


def test_defaults_are_the_codes_own() -> None:
    from psdb.cli.options import DEFAULT_PORTS
    from psdb_store.options import StoreOptions

    for port in DEFAULT_PORTS.values():
        assert str(port) in OPERATIONS
    options = StoreOptions()
    assert f"{options.checkpoint_seconds:g} seconds" in OPERATIONS
    assert f"{options.checkpoint_log_bytes // 2**20} MiB" in OPERATIONS
    assert f"{options.oplog_bytes // 2**20} MiB" in OPERATIONS


def test_every_exit_code_is_described() -> None:
    from psdb.cli import options, program
    from psdb.launch import serve

    codes = {0, 1, options.EXIT_BAD_OPTIONS}
    for module in (program, serve):
        codes |= {
            value
            for name, value in vars(module).items()
            if name.startswith("EXIT_") and isinstance(value, int)
        }
    table = OPERATIONS.split("\n## Exit codes", 1)[1].split("\n## ", 1)[0]
    assert {int(code) for code in re.findall(r"^\| (\d+) ", table, re.MULTILINE)} == codes


def test_every_log_id_of_the_store_is_described() -> None:
    text = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "psdb_store").rglob("*.py"))
    ids = set(re.findall(r"\b(7100\d{3})\b", text))
    assert ids
    assert ids <= set(re.findall(r"\b(7100\d{3})\b", OPERATIONS))


def test_parameters_that_can_be_set_are_described() -> None:
    from psdb_server.parameters import PARAMETERS

    settable = {name for name, row in PARAMETERS.items() if row.at_startup or row.at_runtime}
    section = OPERATIONS.split("\n## Flags", 1)[1].split("\n## ", 1)[0]
    assert settable <= set(re.findall(r"`(\w+)`", section))


def anchors(text: str) -> set[str]:
    """Return the names that a page's headings can be linked by."""
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in headings}


def test_links_lead_somewhere() -> None:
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


def test_every_folder_is_described() -> None:
    done = subprocess.run(
        ["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if done.returncode:
        pytest.skip("not a git checkout")
    files = [name.split("/") for name in done.stdout.splitlines()]
    folders = {parts[0] for parts in files if len(parts) > 1 and not parts[0].startswith(".")}
    areas = {parts[1] for parts in files if parts[0] == "tests" and len(parts) > 2}
    assert areas
    missing = [name for name in sorted(folders) if f"`{name}/`" not in CONTRIBUTING]
    missing += [name for name in sorted(areas) if f"`tests/{name}`" not in CONTRIBUTING]
    assert not missing
