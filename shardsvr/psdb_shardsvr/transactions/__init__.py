"""Multi-document transactions, two-phase commit and snapshot reads on a member."""
