"""Downloads Redis, before the suite loses the network."""

import asyncio

from benchmarks.peers import redis

if __name__ == "__main__":
    asyncio.run(redis.install())
