"""The declarations of all commands, by family. `model` defines them and `table` finds them."""
