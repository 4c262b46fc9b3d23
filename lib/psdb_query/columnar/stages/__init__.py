"""Vectorized stages. `StageDefinition.vectorized` names the module of each."""
