"""The program that sends liveness heartbeats while a server holds its interpreter lock."""
