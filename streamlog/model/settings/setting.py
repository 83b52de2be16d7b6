"""One setting: what its values are, which are allowed, and what it means.

The fields of `TopicConfig` and `NodeConfig` beside this module declare the settings; everything else
(parsing of text, range checks, options, documentation) follows from them.

Invariant: a value that a `parse` or `check` returned is within the setting's range, and
`parse(format(value)) == value`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from difflib import get_close_matches
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.redaction import redacted_start
from streamlog.model.settings.quantity import parse_quantity, quantity_text

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

TEXT_CHARACTERS_MAX = 255
"""Longest value of a text setting, and longest part of a value that an error repeats."""
PATH_CHARACTERS_MAX = 4_096

_TRUE = ("true", "yes", "on", "1")
_FALSE = ("false", "no", "off", "0")
UNLIMITED_WORDS = ("unlimited", "infinite")
"""Stand for the value that means "no limit", where a setting has one; the first is shown."""
_EXAMPLES = {"ms": 86_400_000, "bytes": 10 << 30, "bytes/s": 64 << 20}
"""By the units that people do not count in; where the default is no example."""


FORMER_KEYS: Mapping[str, str] = {"new.cluster": "bootstrap"}
"""What settings were called before, by key: both are taken. `--bootstrap` of all other commands,
and STREAMLOG_BOOTSTRAP, are addresses of nodes."""


_UNITS = {".ms": "ms", ".bytes": "bytes", ".bytes.per.second": "bytes/s", ".records": "records"}
"""By the end of the key."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Setting(ABC, Generic[T]):
    """What the parsers and the documentation need of a setting. `setting` and `settings_of` fill in
    what is said of every kind of them."""

    default: T
    key: str = field(default="", kw_only=True)
    """Lower case words joined by "." as operators write it."""
    documentation: str = field(default="", kw_only=True)
    """What it means; one or two sentences."""
    live: bool = field(default=False, kw_only=True)
    """A change takes effect while the node runs."""

    @property
    def unit(self) -> str:
        """Unit of a number, or empty."""
        return next((unit for end, unit in _UNITS.items() if self.key.endswith(end)), "")

    @property
    @abstractmethod
    def allowed(self) -> str:
        """The allowed values, for people."""

    @abstractmethod
    def check(self, value: object) -> T:
        """The value itself when it is allowed. Raises StreamlogError(INVALID_CONFIG)."""

    def parse(self, text: str) -> T:
        """The value that the text stands for. Raises StreamlogError(INVALID_CONFIG)."""
        return self.check(text)

    def format(self, value: object) -> str:
        """The text that `parse` reads back."""
        return str(self.check(value))


def setting(kind: Setting[T], documentation: str, *, live: bool = False) -> T:
    """A field of a frozen dataclass that holds a setting; its name makes the key."""
    described = replace(kind, documentation=documentation, live=live)
    return field(default=kind.default, metadata={"setting": described})


def settings_of(config: type[DataclassInstance]) -> Mapping[str, Setting[Any]]:
    """What the fields of the dataclass declare, by key."""
    keys = {each: current_key(each.name.replace("_", ".")) for each in fields(config)}
    return MappingProxyType(
        {key: replace(each.metadata["setting"], key=key) for each, key in keys.items()}
    )


def refusal(key: str, value: object, allowed: str) -> StreamlogError:
    """The error for a value outside the range; names key, value and range."""
    shown = str(value)
    if len(shown) > TEXT_CHARACTERS_MAX:
        shown = redacted_start(shown, TEXT_CHARACTERS_MAX) + "…"
    return StreamlogError(
        Reason.INVALID_CONFIG,
        f"{key} = {shown!r} is not allowed: {allowed}",
        {"key": key, "value": shown, "allowed": allowed},
    )


@dataclass(frozen=True, slots=True)
class IntegerSetting(Setting[int]):
    """A whole number within [minimum, maximum], or a special value. Times and sizes may be written
    with units; `quantity` has them."""

    minimum: int
    maximum: int
    unlimited: int | None = None
    """The value that means "no limit", in the range or beside it."""

    @property
    def allowed(self) -> str:
        allowed = f"{self.minimum} to {self.maximum}"
        if self.unit:
            allowed += f" {self.unit}"
        if self.unit in _EXAMPLES:
            low, high = (quantity_text(end, self.unit) for end in (self.minimum, self.maximum))
            allowed += f" ({low} to {high})"
        if self.unlimited is not None:
            allowed += f", or {UNLIMITED_WORDS[0]} ({self.unlimited})"
        return allowed

    @property
    def _shown(self) -> str:
        """What is allowed, with an example in units."""
        if self.unit not in _EXAMPLES:
            return self.allowed
        usual = self.default if self.default > 0 else _EXAMPLES[self.unit]
        return f"{self.allowed}; for example {quantity_text(usual, self.unit)}"

    def parse(self, text: str) -> int:
        if self.unlimited is not None and text.lower() in UNLIMITED_WORDS:
            return self.unlimited
        value = parse_quantity(text, self.unit)
        if value is None:
            raise refusal(self.key, text, f"a whole number, {self._shown}")
        if not self._is_allowed(value):
            raise refusal(self.key, text, self._shown)
        return value

    def check(self, value: object) -> int:
        if not isinstance(value, int) or isinstance(value, bool):
            raise refusal(self.key, value, f"a whole number, {self.allowed}")
        if not self._is_allowed(value):
            raise refusal(self.key, value, self._shown)
        return value

    def _is_allowed(self, value: int) -> bool:
        return value == self.unlimited or self.minimum <= value <= self.maximum


@dataclass(frozen=True, slots=True)
class BooleanSetting(Setting[bool]):
    """True or false."""

    @property
    def allowed(self) -> str:
        return "true or false"

    def parse(self, text: str) -> bool:
        lower = text.lower()
        if lower in _TRUE:
            return True
        if lower in _FALSE:
            return False
        raise refusal(self.key, text, self.allowed)

    def check(self, value: object) -> bool:
        if not isinstance(value, bool):
            raise refusal(self.key, value, self.allowed)
        return value

    def format(self, value: object) -> str:
        return "true" if self.check(value) else "false"


@dataclass(frozen=True, slots=True)
class ChoiceSetting(Setting[str]):
    """One of a few words."""

    choices: tuple[str, ...]

    @property
    def allowed(self) -> str:
        return "one of " + ", ".join(self.choices)

    def check(self, value: object) -> str:
        if not isinstance(value, str) or value not in self.choices:
            raise refusal(self.key, value, self.allowed)
        return value


@dataclass(frozen=True, slots=True)
class TextSetting(Setting[str]):
    """Printable text of bounded length."""

    @property
    def allowed(self) -> str:
        return f"printable text of at most {TEXT_CHARACTERS_MAX} characters"

    def check(self, value: object) -> str:
        if (
            not isinstance(value, str)
            or len(value) > TEXT_CHARACTERS_MAX
            or not value.isprintable()
        ):
            raise refusal(self.key, value, self.allowed)
        return value


@dataclass(frozen=True, slots=True)
class PathSetting(Setting[str]):
    """Where a file or directory is; empty: there is none."""

    @property
    def allowed(self) -> str:
        return "a path, or empty"

    def check(self, value: object) -> str:
        if not isinstance(value, str):
            raise refusal(self.key, value, self.allowed)
        if len(value) > PATH_CHARACTERS_MAX or not value.isprintable() or "-----BEGIN" in value:
            # Not repeated: it may be the secret itself.
            raise refusal(self.key, "…", "the path of a file, not its content")
        return value


def unknown_key(key: str, known: Iterable[str], of_what: str) -> StreamlogError:
    """The error for a key that no setting has; names those that look like it."""
    keys = sorted(known)
    near = get_close_matches(key, keys, n=3, cutoff=0.5)
    if near:
        hint = "did you mean " + " or ".join(near) + "?"
    else:
        hint = "known settings: " + ", ".join(keys)
    shown = key if len(key) <= TEXT_CHARACTERS_MAX else key[:TEXT_CHARACTERS_MAX] + "…"
    return StreamlogError(
        Reason.INVALID_CONFIG,
        f"{shown!r} is not a setting of {of_what}; {hint}",
        {"key": shown, "near": ",".join(near)},
    )


def parse_settings(
    values: Mapping[str, str], settings: Mapping[str, Setting[Any]], of_what: str
) -> dict[str, object]:
    """Values by key, parsed. Raises StreamlogError(INVALID_CONFIG) for the first bad one."""
    parsed: dict[str, object] = {}
    for key in sorted(values):
        setting = settings.get(current_key(key))
        if setting is None:
            raise unknown_key(key, settings, of_what)
        parsed[setting.key] = setting.parse(values[key])
    return parsed


def readable(settings: Mapping[str, Setting[Any]], key: str, text: str) -> str:
    """A setting's text as people read it: with units. What this version does not know or allow
    stays as it is."""
    setting = settings.get(key)
    if not isinstance(setting, IntegerSetting):
        return text
    try:
        value = setting.parse(text)
    except StreamlogError:
        return text
    return UNLIMITED_WORDS[0] if value == setting.unlimited else quantity_text(value, setting.unit)


def current_key(key: str) -> str:
    """The key itself, or the one that a setting has now which had this one."""
    return next((now for now, before in FORMER_KEYS.items() if key == before), key)


def field_of(key: str) -> str:
    """Name of the dataclass field that holds a setting: "retention.ms" is `retention_ms`. A setting
    whose key changed keeps its field, which programs name."""
    return FORMER_KEYS.get(key, key).replace(".", "_").replace("-", "_")
