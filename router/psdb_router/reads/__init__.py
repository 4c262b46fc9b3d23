"""Scatter-gather reads: merged cursors, their batches, and merged explain output."""
