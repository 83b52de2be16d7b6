"""Lists the normative statements of OASIS MQTT 3.1.1 and 5.0, and lets a test name those it checks.

"3.1.2-4" stands for the statement [MQTT-3.1.2-4], and "3.1.2-4..6" for three statements.
"""

import pytest

from tests.mqtt.packets import V3, V5

ALL = {
    V3: """
        1.5.3-1..3 2.2.2-1..2 2.3.1-1..7 3.1.0-1..2 3.1.2-1..24 3.1.3-1..11 3.1.4-1..5 3.2.0-1
        3.2.2-1..6 3.3.1-1..12 3.3.2-1..3 3.3.4-1 3.3.5-1..2 3.6.1-1 3.8.1-1 3.8.3-1..4 3.8.4-1..6
        3.9.3-1..2 3.10.1-1 3.10.3-1..2 3.10.4-1..6 3.12.4-1 3.14.1-1 3.14.4-1..3 4.1.0-1..2
        4.3.1-1 4.3.2-1..2 4.3.3-1..2 4.4.0-1 4.5.0-1..2 4.6.0-1..6 4.7.1-1..3 4.7.2-1 4.7.3-1..4
        4.8.0-1..2 6.0.0-1..4 7.0.0-1..2 7.1.1-1 7.1.2-1
    """,
    V5: """
        1.5.4-1..3 1.5.5-1 1.5.7-1 2.1.3-1 2.2.1-2..6 2.2.2-1 3.1.0-1..2 3.1.2-1..30 3.1.3-1..12
        3.1.4-1..6 3.2.0-1..2 3.2.2-1..22 3.3.1-1..13 3.3.2-1..20 3.3.4-1..10 3.4.2-1..3 3.5.2-1..3
        3.6.1-1 3.6.2-1..3 3.7.2-1..3 3.8.1-1 3.8.3-1..5 3.8.4-1..8 3.9.2-1..2 3.9.3-1..2 3.10.1-1
        3.10.3-1..2 3.10.4-1..6 3.11.2-1..2 3.11.3-1..2 3.12.4-1 3.14.0-1 3.14.1-1 3.14.2-1..4
        3.14.4-1..3 3.15.1-1 3.15.2-1..3 4.1.0-1..2 4.2-1 4.3.1-1 4.3.2-1..5 4.3.3-1..13 4.4.0-1..2
        4.5.0-1..2 4.6.0-1..6 4.7.0-1 4.7.1-1..2 4.7.2-1 4.7.3-1..4 4.8.2-1..6 4.9.0-1..3
        4.12.0-1..7 4.12.1-1..2 4.13.1-1 4.13.2-1 6.0.0-1..4
    """,
}
UNTESTED = {
    "They bind only clients.": {
        V3: "2.3.1-2..3 3.1.2-23 3.14.4-1..2 4.5.0-2 6.0.0-3 7.1.2-1",
        V5: """
            3.1.2-20..21 3.1.2-30 3.2.2-4..5 3.2.2-11 3.2.2-14..15 3.2.2-18 3.2.2-21 3.3.2-10
            3.3.4-7..8 4.5.0-2 6.0.0-3
        """,
    },
    "They bind only servers that lack wildcards, retained messages or a level of QoS.": {
        V3: "3.8.3-2",
        V5: "3.2.2-9..10 3.2.2-12..13",
    },
    "streamlog refuses enhanced authentication.": {V5: "3.15.2-1..3 4.12.0-2..5 4.12.1-1..2"},
    "streamlog never connects to another broker, so it is never a client.": {V3: "7.0.0-1"},
    "The format cannot express a longer topic.": {V3: "4.7.3-3", V5: "4.7.3-3"},
}
"""The statements that have no test, by reason."""


def expand(ranges):
    """Return the set of ids that a text names."""
    found = set()
    for each in ranges.split():
        section, numbers = each.split("-")
        first, _, last = numbers.partition("..")
        found |= {f"{section}-{number}" for number in range(int(first), int(last or first) + 1)}
    return found


def cases(name, *values, v3=None, v5=None):
    """Return a test's parameters for each version whose statements are given, even as ""."""
    return [
        pytest.param(
            version, *values, id=f"{label} {name}".strip(), marks=pytest.mark.statements(ids)
        )
        for version, label, ids in ((V3, "v3", v3), (V5, "v5", v5))
        if ids is not None
    ]


def checks(v3=None, v5=None):
    """Name the statements that a test checks, and run it once for each version that is given."""
    return pytest.mark.parametrize("version", cases("", v3=v3, v5=v5))
