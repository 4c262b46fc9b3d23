"""Floor 6: the replica-set member that holds data and executes commands."""
