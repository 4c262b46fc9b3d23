"""Damages the files of a simulated member."""

from psdb_store.options import StoreOptions
from sim.cluster import DISK_FAILURE_LINES

EXPECTED_LINES = DISK_FAILURE_LINES | {7100007, 7200003}
PAGED = StoreOptions(
    eager_documents=0, unpaged_ratio=0, cache_bytes=0, segment_bytes=3000, recent_bytes=0
)


def expect_errors(node):
    """Let each incarnation of a member log the errors of damage and of a full disk."""
    make = node.make

    def expecting(world):
        node.machine.log.expected = EXPECTED_LINES
        return make(world)

    node.make = expecting


def path_of(node, part):
    return max(path for path in node.machine.disk.files() if part in path)


def edit(node, part, old, new):
    """Change a file in place, and return its content."""
    disk, path = node.machine.disk, path_of(node, part)
    content, file = disk.read(path), disk.open(path)
    assert old in content
    file.truncate(0)
    file.write(content.replace(old, new, 1))
    file.fdatasync()
    return disk.read(path)
