"""The statement cache and the compiler that uses it, which members and routers share."""
