"""Derived BSON copies of large data files, and the verification of the JSON behind them."""
