"""Downloads Redis and the tests of redis-py, before the suite loses the network."""

import asyncio

from benchmarks.peers import redis
from tests.support.source_packages import download_tests

if __name__ == "__main__":
    asyncio.run(redis.install())
    download_tests("redis")
