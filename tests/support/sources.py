"""Locations of the source packages in the checkout."""

from __future__ import annotations

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
IMPORT_ROOTS = tuple(ROOT / name for name in ("", "router", "shardsvr", "configsvr", "lib"))
PACKAGES = {
    marker.parent.name: marker.parent
    for root in IMPORT_ROOTS
    for marker in sorted(root.glob("psdb*/__init__.py"))
}


def source_of(module: str) -> Path:
    """Return the file that defines a module of PSDB."""
    package, *rest = module.split(".")
    path = PACKAGES[package].joinpath(*rest)
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


def modules() -> dict[str, Path]:
    """Return the source files of PSDB by module name."""
    found = {}
    for directory in PACKAGES.values():
        for path in sorted(directory.rglob("*.py")):
            name = ".".join(path.relative_to(directory.parent).with_suffix("").parts)
            found[name.removesuffix(".__init__")] = path
    return found
