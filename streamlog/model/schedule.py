"""Defines the limits on scheduled messages that nodes and clients share."""

from typing import Final

DELAY_DAYS_MAX: Final = 3_650
DELAY_MS_MAX: Final = DELAY_DAYS_MAX * 86_400_000
PAGE_MESSAGES: Final = 100
PAGE_MESSAGES_MAX: Final = 1_000
