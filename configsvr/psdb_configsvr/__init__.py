"""The config server: a replica-set member that stores the sharding catalog and coordinates DDL."""
