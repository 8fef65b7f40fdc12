"""Tests a small cache against Cache.tla."""

from collections import OrderedDict
from pathlib import Path

from checker.behaviours import simulate
from checker.testing import assert_follows


class Cache:
    """The code under test."""

    def __init__(self, capacity):
        self.capacity, self.entries = capacity, OrderedDict()

    def put(self, key, value):
        self.entries.pop(key, None)
        self.entries[key] = value
        if len(self.entries) > self.capacity:
            self.entries.popitem(last=False)

    def get(self, key):
        if key not in self.entries:
            return None
        self.entries.move_to_end(key)
        return self.entries[key]


class CacheDriver:
    def __init__(self):
        self.cache, self.hit = Cache(capacity=2), False

    def Put(self, key):
        self.cache.put(key, "value")

    def Get(self, key):
        self.hit = self.cache.get(key) is not None

    def state(self):
        return {"keys": list(self.cache.entries), "hit": self.hit}


def test_the_cache_follows_its_spec():
    assert_follows(simulate(Path(__file__).with_name("Cache.tla")), CacheDriver)
