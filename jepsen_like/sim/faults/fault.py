"""These types are the interface between the faults and the nemesis."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TypeAlias

Heal: TypeAlias = Callable[[], None]
"""A function that undoes a strike."""

Strike: TypeAlias = Callable[[random.Random], Heal | None]
"""A function that injects a fault and returns its `Heal`, or None if it found no target."""

Fired: TypeAlias = Callable[[str], None]
"""A function that counts a fault by name, at the moment when it takes effect."""
