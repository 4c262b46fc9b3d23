"""Detection of dead, stalled and orphaned processes."""
