"""Planted faults of repair, checkpoints and derived files, which the damage histories detect."""

from sim.planted.fault import Fault

_CHECKPOINT, _SALVAGE = "psdb_store.files.checkpoint", "psdb_store.repair.salvage"
_TREE, _WRITER = "psdb_store.pages.tree", "psdb_store.files.file_writer"


def _in_histories(name, *patches):
    return Fault(name, patches, ("test",), "unit.store.test_damage_histories:check_many")


FAULTS = (
    _in_histories(
        "a repair applies saved diffs to newer documents, and drops those that fail",
        (
            _SALVAGE,
            "not is_saved or uuid in self._damaged:",
            "not is_saved or uuid in self.records:",
        ),
        (_SALVAGE, "records[rid] = encode(diff.reapply(", "records[rid] = encode(diff.apply("),
        (
            _SALVAGE,
            "        except _INAPPLICABLE as error:\n",
            (
                "        except _INAPPLICABLE as error:\n"
                "            if is_saved:\n"
                "                return\n"
            ),
        ),
    ),
    _in_histories(
        "a checkpoint truncates a damaged file",
        (
            _WRITER,
            "data.size = await disk.submit(THREAD, self._end_line)",
            "truncate_excess(disk, self._path, data.size)",
        ),
    ),
    _in_histories(
        "a rebuild of pages forgets the changes of the write in progress",
        (_TREE, "            self._latest.append((ordered, sign))\n", "            pass\n"),
        (
            _TREE,
            "                is_certain = is_certain and self._rebuilt_in != self._store.epoch\n",
            "",
        ),
    ),
    _in_histories(
        "a compaction that does not fit fails the checkpoint",
        (
            _CHECKPOINT,
            "            check_room(self._disk, self._dbpath, data.size - data.garbage_bytes)\n",
            "",
        ),
        (_CHECKPOINT, "number, is_optional=True)", "number)"),
        (_CHECKPOINT, "if isinstance(error, OSError) and not is_disk_full(error):", "if True:"),
    ),
    _in_histories(
        "garbage is estimated from the number of lines",
        (
            _CHECKPOINT,
            "        misplaced = ",
            (
                "        data.garbage_bytes = data.size * (1 - c.count / data.lines)\n"
                "        misplaced = "
            ),
        ),
    ),
)
