"""Failed records are counted, and some failures stop the input."""

from streamlog.client import DeliveryTimedOut, RecordMetadata, RecordRejected
from streamlog.tools.records.deliveries import LineDeliveryTracker


def test_failures() -> None:
    """The failed line with the lowest number is kept. A rejected record does not stop the input."""
    seen: list[int] = []
    stops: list[bool] = []
    sent = LineDeliveryTracker(lambda line, *_: seen.append(line))
    sent.stop_input = lambda: stops.append(True)
    sent.callback_for_line(3)(RecordMetadata("t", 0, 1, 5), None)
    assert sent.failed_count == 0
    sent.callback_for_line(9)(None, RecordRejected("too large"))
    assert (sent.first_failed_line, sent.has_only_record_rejections, stops) == (9, True, [])
    sent.callback_for_line(8)(None, DeliveryTimedOut("late"))
    sent.callback_for_line(12)(None, DeliveryTimedOut("later"))
    assert (sent.failed_count, sent.first_failed_line, str(sent.first_error)) == (3, 8, "late")
    assert (sent.has_only_record_rejections, stops) == (False, [True])
    assert seen == [3, 9, 8, 12]
