"""The shard server: a replica set member or standalone that stores data and runs commands."""
