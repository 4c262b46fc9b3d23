"""`unittest`: one replica set for the module, reset before each test."""

import unittest

from psdb.testing import ReplicaSet

replica_set = ReplicaSet(members=1)


def setUpModule() -> None:
    """Start the replica set. It stops after the module's last test."""
    unittest.enterModuleContext(replica_set)


class OrdersTest(unittest.TestCase):
    def setUp(self) -> None:
        replica_set.reset()
        self.orders = replica_set.client().shop.orders

    def test_an_order_is_saved(self) -> None:
        self.orders.insert_one({"_id": 1})
        self.assertEqual(self.orders.count_documents({}), 1)

    def test_the_next_test_starts_empty(self) -> None:
        self.assertEqual(self.orders.count_documents({}), 0)


if __name__ == "__main__":
    unittest.main()
