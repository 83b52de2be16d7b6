"""Filters select the same records as bindings that they would select if evaluated directly."""

from itertools import product
from random import Random

import pytest

from streamlog.client.queues.bindings import binding_to_proto
from streamlog.gateways.pubsub.filters import ALTERNATIVES_MAX, FILTER_BYTES_MAX, filter_to_bindings
from streamlog.model.record_filter import passes_filter
from streamlog.queues.core.definition import BINDINGS_MAX, validated_definition
from streamlog.v1.queue_service_pb2 import QueueDefinition
from streamlog.v1.record_pb2 import Record
from tests.support.tiers import tiered

VALUES = ("", "x", "xy")
MESSAGES = [
    {key: value for key, value in zip("abc", values, strict=True) if value is not None}
    for values in product((None, *VALUES), repeat=3)
]


def selected(text, messages):
    """Return the messages that a node would put into the queue, whose definition it must accept."""
    queue = validated_definition(
        QueueDefinition(bindings=map(binding_to_proto, filter_to_bindings("t", text)))
    )

    def is_taken(message):
        record = Record(headers=[{"name": k, "value": v.encode()} for k, v in message.items()])
        return any(passes_filter(each.filter, record) for each in queue.bindings)

    return list(filter(is_taken, messages))


def random_filter(random, depth=3):
    """Return a filter and its dumb twin, which is a function of a message's attributes."""
    if random.random() < 0.25:
        text, twin = random_filter(random, depth)
        return random.choice(("NOT ", "-")) + text, lambda m: not twin(m)
    if depth and random.random() < 0.65:
        word, join = random.choice(((" AND ", all), (" OR ", any)))
        parts = dict(random_filter(random, depth - 1) for _ in range(random.randint(2, 3)))
        return f"({word.join(parts)})", lambda m: join(each(m) for each in parts.values())
    k, v = random.choice("abc"), random.choice(VALUES)
    tests = [
        (f"attributes:{k}", lambda m: k in m),
        (f'attributes.{k}="{v}"', lambda m: m.get(k) == v),
        (f'attributes."{k}" != "{v}"', lambda m: m.get(k) != v),
        (f'hasPrefix(attributes.{k}, "{v}")', lambda m: k in m and m[k].startswith(v)),
    ]
    return random.choice(tests)


@pytest.mark.parametrize("seed", tiered(range(10), quick=2))
def test_bindings_agree_with_the_dumb_twin(seed):
    random = Random(seed)
    for text, twin in (random_filter(random) for _ in range(100)):
        if len(text) <= FILTER_BYTES_MAX:
            assert selected(text, MESSAGES) == list(filter(twin, MESSAGES)), text


@pytest.mark.parametrize("seed", tiered(range(10), quick=1))
def test_a_damaged_filter_is_refused_with_a_message_or_gives_a_valid_queue(seed):
    random, refusals = Random(seed), []
    pieces = [*"()\"'\\-:.,=!\0\né ", "", "AND", " OR ", "\\u", "\\ud800", "\\777", "\\UFFFFFFFF"]
    for _ in range(1_000):
        text = random_filter(random, 2)[0]
        for _ in range(random.randint(1, 3)):
            at = random.randint(0, len(text))
            text = text[:at] + random.choice(pieces) + text[at + random.randrange(3) :]
        try:
            selected(text, [])
        except ValueError as error:
            refusals.append(str(error))
    assert {each[:10] for each in refusals} == {"The filter"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (" ", {}),
        ('attributes.a != "x"', {}),
        ("attributes:event-type_2\nAND\tattributes:OR", {"event-type_2": "", "OR": ""}),
        ('attributes."example.org/a b" = "(x OR y)"', {"example.org/a b": "(x OR y)"}),
        (r'attributes:"\u307F\U0001F600\x41\101\n\"\\n"', {'み😀AA\n"\\n': ""}),
        ("attributes.a = 'é\"'", {"a": 'é"'}),
        ("NOT attributes:a OR attributes:b", {"b": ""}),
        ("(" * 122 + "attributes:a" + ")" * 122, {"a": ""}),
    ],
)
def test_spellings(text, message):
    assert selected(text, [message]) == [message]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("attributes:a and attributes:b", "character 14 .* in capitals"),
        ("attributes:a AND attributes:b OR attributes:c", "Use parentheses"),
        ("attributes:a OR attributes:b AND attributes:c", "Use parentheses"),
        ("attributes.a = 42", "between quotes"),
        ('attributes.a = "x', "between quotes"),
        ('attributes.a > "1"', "= or !="),
        ('attributes.a.b = "1"', "needs quotes"),
        ('data = "x"', "Expected attributes"),
        ("NOTattributes:a", "Expected attributes"),
        ('attributes:""', "the key"),
        ("hasPrefix(attributes.a)", "the form hasPrefix"),
        (r'attributes:"\ud800"', "not a valid escape"),
        ("(attributes:a", "its end.* closing"),
        ("(" * 256, "its end"),
        ("attributes:" + "é" * 123, "257 bytes"),
    ],
)
def test_mistakes_are_explained(text, advice):
    with pytest.raises(ValueError, match=advice):
        filter_to_bindings("t", text)


def test_the_limit_on_alternatives_is_that_of_a_queue():
    def of(groups):
        either = (" OR ".join(f"attributes:{key}" for key in each) for each in groups.split())
        return filter_to_bindings("t", " AND ".join(f"({each})" for each in either))

    assert len(of("abcdefghijklmnop")) == 1
    assert len(of("ab cd ef gh ij kl mn")) == ALTERNATIVES_MAX == BINDINGS_MAX
    with pytest.raises(ValueError, match="81 alternatives"):
        of("abc def ghi jkl mno")
