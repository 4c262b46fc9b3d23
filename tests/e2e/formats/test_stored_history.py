"""A continuous backup in the format of commit 25d5b0c5 stays restorable.

`continuous-25d5b0c5.tar.xz` is the history of two shards, with a merged object among its logs.
Its full backup has the documents 1 and 2. Its logs add 0 and 3 before `MOMENT`. After that, they
delete 1 and 2 in a transaction across the shards, and add 4 and 5.
"""

import tarfile
from pathlib import Path

import pytest

from support.archive_kit import Site

MOMENT = "2027-01-10T08:08:54.881+00:00"


@pytest.mark.long
@pytest.mark.parametrize(
    ("flags", "expected"), [((), [0, 3, 4, 5]), (("--until", MOMENT), [0, 1, 2, 3])]
)
def test_a_stored_history_is_restored(tmp_path, flags, expected):
    site = Site(tmp_path)
    with tarfile.open(Path(__file__).with_name("continuous-25d5b0c5.tar.xz")) as archive:
        archive.extractall(site.destination)
    assert site.restored(*flags) == expected
