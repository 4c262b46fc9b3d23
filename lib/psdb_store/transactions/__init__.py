"""Multi-document transactions on one member: snapshots, staged writes, write intents, prepare."""
