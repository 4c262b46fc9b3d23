"""Floor 2: the world a server lives in, behind ports: clock, disk, network, log, processes."""
