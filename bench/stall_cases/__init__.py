"""The cases of `bench/stalls.py`: at least one for each command, operator and stage."""
