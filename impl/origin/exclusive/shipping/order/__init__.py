"""The order in which a bucket's writes reach its origin. The rules are in impl/protocol/order.py."""
