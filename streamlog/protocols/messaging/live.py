"""Sends the messages of a connection's live subscriptions, as fast as the client reads them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeAlias

from replication.wakeup import Wakeup
from streamlog.messaging.session import DecodedMessage, LiveSubscription, MessagingSession

SendMessage: TypeAlias = Callable[[LiveSubscription, DecodedMessage], bool]
"""A function that writes one message of a live subscription to the client's output.

It returns the result of `ConnectionOutput.add_shared_body`: whether more may be written now.
"""


class LiveMessageSender:
    """Sends the messages of a connection's Redis or NATS subscriptions, as fast as the client reads.

    `pull` schedules a callback for when the client can take more. It is
    `ConnectionOutput.call_when_writable` or a wrapper of it.
    """

    def __init__(
        self,
        session: MessagingSession,
        pull: Callable[[Callable[[], None]], None],
        send: SendMessage,
    ) -> None:
        self._call_when_writable = pull
        self._send = send
        self._is_paused = False
        self._sent_count = 0
        self._sent_wakeup = Wakeup()
        self.subscriber = session.open_live_subscriber(self._schedule_sending)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Send no subscription messages during a `with` block, so that a command's reply comes first."""
        self._is_paused = True
        try:
            yield
        finally:
            self._is_paused = False
            self._schedule_sending()

    async def wait_until_sent(self) -> None:
        """Wait until all subscription messages received so far are in the connection's output buffer.

        A reply that is sent afterwards therefore follows those messages.
        """
        target_sent_count = self._sent_count + self.subscriber.waiting_count
        while self._sent_count < target_sent_count:
            await self._sent_wakeup.wait()

    def _schedule_sending(self) -> None:
        self._call_when_writable(self._send_until_output_full)

    def _send_until_output_full(self) -> None:
        while not self._is_paused and (delivery := self.subscriber.take()) is not None:
            self._sent_count += 1
            if not self._send(*delivery):
                self._schedule_sending()
                break
        self._sent_wakeup.notify()
