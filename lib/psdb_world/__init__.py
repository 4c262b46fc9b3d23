"""The operating system abstraction: clock, randomness, disk, network, logging and subprocesses.

Servers reach these only through the interfaces in `ports`, so that a deterministic simulator can
replace the implementations in `real`.
"""
