"""The basic components of a member, which every other package may depend on."""
