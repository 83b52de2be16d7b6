"""These faults hit the object store. `ports.object_store` carries them out, and counts them."""

from __future__ import annotations

import random
from functools import partial

from jepsen_like.sim.faults.fault import Heal, Strike
from jepsen_like.sim.ports.object_store import STORE_FAULTS, SimObjectStore


def store_faults(store: SimObjectStore) -> dict[str, Strike]:
    """Return the strikes by the name of their fault."""

    def strike(name: str, rng: random.Random) -> Heal | None:
        if name in store.faults:
            return None
        store.faults[name], store.slow_s = rng.choice([0.2, 0.5, 1.0]), rng.uniform(0.1, 2.0)
        return partial(store.faults.__delitem__, name)

    return {name: partial(strike, name) for name in STORE_FAULTS}
