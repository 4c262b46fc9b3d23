"""Floor 7: the config server: the sharding catalog on a replica-set member."""
