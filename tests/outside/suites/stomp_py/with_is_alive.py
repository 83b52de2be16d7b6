"""Restores a name that Python 3.9 removed, and that one test uses while it cleans up."""

import threading

threading.Thread.isAlive = threading.Thread.is_alive  # type: ignore[attr-defined]
