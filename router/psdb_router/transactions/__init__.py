"""The router's side of transactions: participants, snapshot time, commit and abort."""
