"""Authentication and authorization: users, roles, privileges and the checks that enforce them."""
