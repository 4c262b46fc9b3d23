"""Writes `backzone.zip`: the time zones whose history before 1970 the `tzdata` package omits.

    python docs/tools/backzone.py /usr/share/zoneinfo

The directory must be compiled with IANA's `backzone` file, as Debian's is, and from the release of
the installed `tzdata` package. Any other difference between the two would be taken for history.
"""

from __future__ import annotations

import argparse
import io
import zipfile
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from typing import Final
from zoneinfo import ZoneInfo

import tzdata

TARGET: Final = Path(__file__).parents[2] / "lib/psdb_query/dates/backzone.zip"
_KEPT_BY_DEBIAN: Final = frozenset(("CET", "EET", "EST", "HST", "MET", "MST", "WET"))
"""Debian has their former definitions. For IANA and MongoDB, they are other names of cities."""
_DAYS: Final = range(int(datetime(1840, 1, 1, tzinfo=UTC).timestamp()), 0, 86_400)


def differ_before_1970(*compiled: bytes) -> bool:
    """Return whether two TZif files have different offsets on any day."""
    one, other = (ZoneInfo.from_file(io.BytesIO(data)) for data in compiled)
    return any(
        datetime.fromtimestamp(day, one).utcoffset()
        != datetime.fromtimestamp(day, other).utcoffset()
        for day in _DAYS
    )


def main() -> None:
    """Write the archive. Equal inputs give equal bytes."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("zoneinfo", type=Path)
    directory = parser.parse_args().zoneinfo
    source = (directory / "tzdata.zi").read_text()
    if f"# version {tzdata.IANA_VERSION}\n" not in source or "# ddeps backzone" not in source:
        parser.error(f"{directory} is not release {tzdata.IANA_VERSION} with backzone")
    package = files("tzdata")
    with zipfile.ZipFile(TARGET, "w") as archive:
        archive.comment = f"From the IANA Time Zone Database {tzdata.IANA_VERSION}".encode()
        for name in sorted(set((package / "zones").read_text().split()) - _KEPT_BY_DEBIAN):
            whole = (directory / name).read_bytes()
            if differ_before_1970(whole, (package / "zoneinfo" / name).read_bytes()):
                archive.writestr(zipfile.ZipInfo(name), whole, zipfile.ZIP_DEFLATED)


if __name__ == "__main__":
    main()
