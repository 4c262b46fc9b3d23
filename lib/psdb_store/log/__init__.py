"""The log on disk: lines, segments, recovery, applying entries, term and vote."""
