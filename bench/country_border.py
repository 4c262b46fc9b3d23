"""Measures the server CPU time of `$geoIntersects` with a country's border. Needs Linux.

    python bench/country_border.py countries.geo.json [--country Colombia]

The file is a GeoJSON feature collection with a `name` property, such as the one in the GitHub
repository johan/world.geo.json. The exit code is 1 if the first query takes more than 0.05 seconds.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT), str(ROOT / "tests"), str(ROOT / "bench")]

from stall_cases.model import EMPTY, Case, Document, find  # noqa: E402
from stall_cases.probe import Probe, command_line  # noqa: E402

SECONDS_MAX = 0.05


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("file", type=Path)
    parser.add_argument("--country", default="Colombia")
    options = parser.parse_args()
    features = json.loads(options.file.read_text(encoding="utf-8"))["features"]
    borders = {feature["properties"]["name"]: feature["geometry"] for feature in features}
    indexed = EMPTY._replace(indexes=({"at": "2dsphere"},))
    documents = [{"_id": name, "at": border} for name, border in borders.items()]
    load = {"insert": "c", "documents": documents, "ordered": False}
    query = find({"at": {"$geoIntersects": {"$geometry": borders[options.country]}}})
    with (
        tempfile.TemporaryDirectory() as name,
        Probe(Path(name), command_line("member"), 120) as probe,
    ):
        probe.ping_seconds = 10  # pings would add to the CPU time

        def seconds(label: str, command: Document) -> float:
            cost = probe.run(Case("", label, indexed, lambda _: command), 1)
            print(f"{label}: {cost.seconds:.3f} s {cost.error[:80]}")
            return cost.seconds

        seconds("load", load)
        first = seconds("first query", query)
        seconds("second query", query)
    return int(first > SECONDS_MAX)


if __name__ == "__main__":
    raise SystemExit(main())
