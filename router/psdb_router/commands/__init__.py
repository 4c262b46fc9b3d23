"""The router's command table and handlers: the only layer that may use `Router`."""
