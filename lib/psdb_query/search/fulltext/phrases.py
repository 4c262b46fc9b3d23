"""The occurrences of a phrase among the positions of its terms in one document."""

from __future__ import annotations

from collections.abc import Iterator


def windows(
    positions: list[list[int]], offsets: list[int]
) -> Iterator[tuple[int, list[int]] | None]:
    """Yield each locally closest arrangement of the terms: the moves it needs, and its positions.

    None is yielded for each other arrangement, so that the caller can pause.

    Args:
        positions: The ascending positions of each term in the document. None may be empty.
        offsets: The position of each term in the phrase.
    """
    cursors = [0] * len(positions)
    current = [listed[0] for listed in positions]

    def advance(slot: int) -> bool:
        cursors[slot] += 1
        if cursors[slot] == len(positions[slot]):
            return False
        current[slot] = positions[slot][cursors[slot]]
        return True

    def separate() -> bool:
        """Give each repetition of a term in the phrase its own position in the document."""
        taken = set()
        for slot in range(len(current)):
            while current[slot] in taken:
                if not advance(slot):
                    return False
            taken.add(current[slot])
        return True

    def origins() -> list[int]:
        return [at - offset for at, offset in zip(current, offsets, strict=True)]

    more = separate()
    while more:
        starts = origins()
        first = starts.index(min(starts))
        second = min((start for slot, start in enumerate(starts) if slot != first), default=-1)
        best = max(starts) - starts[first], list(current)
        # The window shrinks for as long as its first term can advance and remain the first.
        while (more := advance(first) and separate()) and (starts := origins())[first] <= second:
            best = min(best, (max(starts) - starts[first], list(current)))
            yield None
        yield best
