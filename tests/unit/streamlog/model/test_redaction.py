"""Passwords are removed from URLs and connection strings, and all other text stays as it is."""

import json

import pytest

from streamlog.model.redaction import redact_and_truncate, redact_urls


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("https://hook:secret@hooks.example/orders", "https://[redacted]@hooks.example/orders"),
        ("https://a-token@git.example/@ann", "https://[redacted]@git.example/@ann"),
        ("redis://:secret@[::1]:6379/0", "redis://[redacted]@[::1]:6379/0"),
        ("postgresql://app:p@s/s?w#o'rd@db/shop", "postgresql://[redacted]@db/shop"),
        ("postgresql://app:se/cret@db/shop", "postgresql://[redacted]@db/shop"),
        ("'https://a:geheim-ä@h' is wrong", "'https://[redacted]@h' is wrong"),
        (
            "http://a:1,http://u:p@b,http://u:q@c",
            "http://a:1,http://[redacted]@b,http://[redacted]@c",
        ),
        (r'{"url": "https:\/\/u:p@h\/x"}', r'{"url": "https:\/\/[redacted]@h\/x"}'),
        ("postgresql://db?password=secret&user=a", "postgresql://db?password=[redacted]&user=a"),
        ("https://h/x?a=1&access_token=secret", "https://h/x?a=1&access_token=[redacted]"),
        ("host=db password=se&cret user=a", "host=db password=[redacted] user=a"),
        (r"host=db password = 'it\'s secret' user=a", "host=db password = [redacted] user=a"),
        ("jdbc:oracle:thin:scott/SEC@h:1521/x", "jdbc:oracle:thin:[redacted]@h:1521/x"),
        ('jdbc:oracle:oci:scott/"S E@C"@//h/x', "jdbc:oracle:oci:[redacted]@//h/x"),
        ("u:SEC@tcp(h:3306)/db", "u:[redacted]@tcp(h:3306)/db"),
        ("use dsn=u:S@E:C@unix(/run/my.sock)/db", "use dsn=u:[redacted]@unix(/run/my.sock)/db"),
        ('{"dsn":"u:SEC@/db"}', '{"dsn":"u:[redacted]@/db"}'),
        ("mysql://u:SEC@tcp(h)/db", "mysql://[redacted]@tcp(h)/db"),
        ("postgres://u:my SEC@h/db", "postgres://[redacted]@h/db"),
        ("postgres://u:my S@EC@db.example.com", "postgres://[redacted]@db.example.com"),
        ("postgres://u:12 SEC@h:5432/db", "postgres://[redacted]@h:5432/db"),
        ("amqp://u:a b c d e@mq.example.com/v", "amqp://[redacted]@mq.example.com/v"),
    ],
)
def test_a_secret_is_replaced_and_the_rest_is_kept(text, expected):
    assert redact_urls(text) == expected
    assert redact_urls(expected) == expected


@pytest.mark.parametrize(
    "text",
    [
        "",
        "ann@example.com",
        "1@127.0.0.1:9092,2@127.0.0.1:9093",
        "https://example.com:8443/users/@ann?mail=ann@example.com",
        "https://[::1]:8443/@ann",
        '{"url":"https://example.com:8443","owner":"ann@example.com"}',
        "see https://example.com or write to ann@example.com",
        "give --dsn postgresql://USER@HOST/DATABASE",
        "admin.password.file=/etc/password",
        "mailto:ann@example.com",
        "17 a1b2 User:ann@example.com",
        "http://localhost:8080 or ann@example.com",
        "http://localhost:8080/a, ask ann@example.com",
        "https://example.com: ask ann@example.com",
        "http://host:port is the form, says ann@example.com",
        "http://h:80 is not in 1@127.0.0.1:9092",
        "jdbc:oracle:thin:@h:1521/x of ann@example.com",
        "jdbc:oracle:thin:@(DESCRIPTION=(ADDRESS=(HOST=h)))",
        "root@tcp(h:3306)/db",
    ],
)
def test_text_without_a_secret_is_unchanged(text):
    assert redact_urls(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "see https://ann:QQQQ/QQ@host/?token=QQQQ now",
        "password='QQ QQ'",
        "jdbc:oracle:thin:scott/QQQQ@h:1521/x",
        'jdbc:oracle:thin:scott/"QQ QQ"@h:1521/x',
        "u:QQ@QQ@tcp(h:3306)/db",
        "postgres://u:QQ QQ@h/db",
    ],
)
def test_no_part_of_a_password_is_left_wherever_a_text_is_cut(text):
    for limit in range(len(text) + 20):
        start = redact_and_truncate(text, limit)
        assert "Q" not in start
        assert len(start) <= limit
    assert start == redact_urls(text)
    assert redact_and_truncate("write to ann@example.com", 12) == "write to ann"


def test_json_stays_valid():
    label = json.dumps({"endpoint": 'https://u:se"cret@h/?token=abc', "raw": True})
    assert json.loads(redact_urls(label)) == {
        "endpoint": "https://[redacted]@h/?token=[redacted]",
        "raw": True,
    }


@pytest.mark.parametrize(
    "piece",
    ["://", "://a:", "?", "&a", "password ", "\\", "[", "://a:b ", "a:", "jdbc:oracle:a:b/", " @("],
)
def test_long_repetitive_text_does_not_take_quadratic_time(piece):
    text = "= @ x://" + piece * 20_000
    assert redact_urls(text) == text
