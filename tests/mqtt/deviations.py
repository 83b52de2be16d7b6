"""Lists the scenarios in which Mosquitto does not do what the specification asks.

Each of them must fail on Mosquitto and pass on streamlog. A key is a pattern for the start of a
test's name, without `test_`.
"""

DEVIATIONS = {
    "rejected_message_is_finished*-2-": "A PUBREC with an error does not free its place in the quota.",
    "lower_receive_maximum": "It repeats more messages at once than the new connection allows.",
    "message_over_the_clients_limit": "It allows one byte too many, and skipping uses up the quota.",
    "expiry_does_not_interrupt": "It lets a message expire after it has sent the PUBLISH.",
    "later_packet*subscription id]": "It accepts a subscription identifier in a client's PUBLISH.",
    "invalid_filter*empty share name": "It accepts this share name.",
    "invalid_filter*plus as share name": "It accepts this share name.",
    "delayed_will_is_cancelled*False": "A clean start discards a will that is waiting.",
    "takeover_sends_the_will*resumed": "It discards the will, although that has no delay.",
    "overlapping_subscriptions*v3": "It uses the QoS of only one of the matching subscriptions.",
    "text_frame": "It accepts text frames.",
}
