"""Defines the types of settings, which parse, validate and format their values.

The fields of `NodeConfig`, `TopicConfig` and `QueueConfig` declare the settings. The parsers, range
checks, command-line options and documentation are all derived from those declarations.

Invariant: a value that `parse` or `check` returns is within the setting's range, and
`parse(format(value)) == value`.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from difflib import get_close_matches
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.redaction import redact_and_truncate
from streamlog.model.settings.quantity import format_quantity, parse_quantity

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

TEXT_CHARACTERS_MAX = 255
"""The longest value of a text setting. An error also quotes at most this much of a value."""
PATH_CHARACTERS_MAX = 4_096

_TRUE_WORDS = ("true", "yes", "on", "1")
_FALSE_WORDS = ("false", "no", "off", "0")
UNLIMITED_WORDS = ("unlimited", "infinite")
"""The words that mean "no limit" for a setting that allows it. Output uses the first."""
_UNIT_HINTS = {
    "ms": "; the units are ms, s, m, h, d and w",
    "bytes": "; the units are B, KB, MB, GB and TB, or KiB, MiB, GiB and TiB",
}
_EXAMPLE_BY_UNIT = {"ms": 86_400_000, "bytes": 10 << 30, "bytes/s": 64 << 20}
"""An example value per unit, for error messages about settings whose default is not positive."""


FORMER_KEYS: Mapping[str, str] = {"new.cluster": "bootstrap"}
"""The former key of each renamed setting, which is still accepted. `bootstrap` was renamed because
`--bootstrap` of all other commands, and STREAMLOG_BOOTSTRAP, give the addresses of nodes.
"""


_UNIT_BY_KEY_SUFFIX = {
    ".ms": "ms",
    ".bytes": "bytes",
    ".bytes.per.second": "bytes/s",
    ".records": "records",
}
"""The unit of a setting, by the suffix of its key."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Setting(ABC, Generic[T]):
    """The base class of the types of settings.

    The functions `setting` and `settings_of` fill in its common fields.
    """

    default: T
    key: str = field(default="", kw_only=True)
    """The name that operators write, in lower-case words joined by dots."""
    documentation: str = field(default="", kw_only=True)
    """The description for the manual and for `--help`, in complete sentences."""
    live: bool = field(default=False, kw_only=True)
    """Whether a change takes effect without a restart."""

    @property
    def unit(self) -> str:
        """The unit of a numeric setting, or an empty string."""
        return next(
            (
                unit
                for key_suffix, unit in _UNIT_BY_KEY_SUFFIX.items()
                if self.key.endswith(key_suffix)
            ),
            "",
        )

    @property
    @abstractmethod
    def allowed_values(self) -> str:
        """A description of the allowed values, for help and error messages."""

    @abstractmethod
    def check(self, value: object) -> T:
        """Return the value if it is allowed. Raises StreamlogError(INVALID_CONFIG)."""

    def parse(self, text: str) -> T:
        """Parse and validate the text. Raises StreamlogError(INVALID_CONFIG)."""
        return self.check(text)

    def format(self, value: object) -> str:
        """Return the value as text that `parse` accepts."""
        return str(self.check(value))


def setting(setting_type: Setting[T], documentation: str, *, live: bool = False) -> T:
    """Declare a dataclass field as a setting, with its type, default and range in `setting_type`.

    The setting's key is derived from the field's name. With `live`, a change takes effect without a
    restart.
    """
    documented_setting = replace(setting_type, documentation=documentation, live=live)
    return field(default=setting_type.default, metadata={"setting": documented_setting})


def settings_of(config_class: type[DataclassInstance]) -> Mapping[str, Setting[Any]]:
    """Return the settings that the dataclass declares, by key."""
    keys_by_field = {
        config_field: resolve_renamed_key(config_field.name.replace("_", "."))
        for config_field in fields(config_class)
    }
    return MappingProxyType(
        {
            key: replace(config_field.metadata["setting"], key=key)
            for config_field, key in keys_by_field.items()
        }
    )


def invalid_value_error(key: str, value: object, allowed_description: str) -> StreamlogError:
    """Return the error for a value that is not allowed. It names the key, the value and the range."""
    value_text = str(value)
    if len(value_text) > TEXT_CHARACTERS_MAX:
        value_text = redact_and_truncate(value_text, TEXT_CHARACTERS_MAX) + "…"
    return StreamlogError(
        Reason.INVALID_CONFIG,
        f"{key} = {value_text!r} is not allowed: {allowed_description}",
        {"key": key, "value": value_text, "allowed": allowed_description},
    )


@dataclass(frozen=True, slots=True)
class IntegerSetting(Setting[int]):
    """A setting that holds a whole number from `minimum` to `maximum`, or the value `unlimited`.

    Times and sizes may be written with the units that the module `quantity` defines.
    """

    minimum: int
    maximum: int
    unlimited: int | None = None
    """The value that means "no limit", if there is one. It may lie outside the range."""

    @property
    def allowed_values(self) -> str:
        description = f"{self.minimum} to {self.maximum}"
        if self.unit:
            description += f" {self.unit}"
        if self.unit in _EXAMPLE_BY_UNIT:
            minimum_text, maximum_text = (
                format_quantity(bound, self.unit) for bound in (self.minimum, self.maximum)
            )
            description += f" ({minimum_text} to {maximum_text})"
        if self.unlimited is not None:
            description += f", or {UNLIMITED_WORDS[0]} ({self.unlimited})"
        return description

    @property
    def _allowed_with_example(self) -> str:
        """The allowed values, followed by an example with units."""
        if self.unit not in _EXAMPLE_BY_UNIT:
            return self.allowed_values
        example_value = self.default if self.default > 0 else _EXAMPLE_BY_UNIT[self.unit]
        return f"{self.allowed_values}; for example {format_quantity(example_value, self.unit)}"

    def parse(self, text: str) -> int:
        if self.unlimited is not None and text.lower() in UNLIMITED_WORDS:
            return self.unlimited
        value = parse_quantity(text, self.unit)
        if value is None:
            raise invalid_value_error(
                self.key,
                text,
                f"a whole number, {self._allowed_with_example}{_UNIT_HINTS.get(self.unit, '')}",
            )
        if not self._is_allowed(value):
            raise invalid_value_error(self.key, text, self._allowed_with_example)
        return value

    def check(self, value: object) -> int:
        if not isinstance(value, int) or isinstance(value, bool):
            raise invalid_value_error(self.key, value, f"a whole number, {self.allowed_values}")
        if not self._is_allowed(value):
            raise invalid_value_error(self.key, value, self._allowed_with_example)
        return value

    def _is_allowed(self, value: int) -> bool:
        return value == self.unlimited or self.minimum <= value <= self.maximum


@dataclass(frozen=True, slots=True)
class RatioSetting(Setting[float]):
    """A setting that holds a number from 0 to 1."""

    @property
    def allowed_values(self) -> str:
        return "a number from 0 to 1"

    def parse(self, text: str) -> float:
        # float() alone would take "nan", "0_1" and digits of other scripts.
        is_number = re.fullmatch(r"([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]+)?", text)
        if not is_number or float(text) > 1:
            raise invalid_value_error(self.key, text, self.allowed_values)
        return float(text)

    def check(self, value: object) -> float:
        if not isinstance(value, int | float) or isinstance(value, bool) or not 0 <= value <= 1:
            raise invalid_value_error(self.key, value, self.allowed_values)
        return float(value)


@dataclass(frozen=True, slots=True)
class BooleanSetting(Setting[bool]):
    """A setting that is true or false."""

    @property
    def allowed_values(self) -> str:
        return "true or false"

    def parse(self, text: str) -> bool:
        lower_case_text = text.lower()
        if lower_case_text in _TRUE_WORDS:
            return True
        if lower_case_text in _FALSE_WORDS:
            return False
        raise invalid_value_error(self.key, text, self.allowed_values)

    def check(self, value: object) -> bool:
        if not isinstance(value, bool):
            raise invalid_value_error(self.key, value, self.allowed_values)
        return value

    def format(self, value: object) -> str:
        return "true" if self.check(value) else "false"


@dataclass(frozen=True, slots=True)
class ChoiceSetting(Setting[str]):
    """A setting that holds one of a fixed list of words."""

    choices: tuple[str, ...]

    @property
    def allowed_values(self) -> str:
        return "one of " + ", ".join(self.choices)

    def check(self, value: object) -> str:
        if not isinstance(value, str) or value not in self.choices:
            raise invalid_value_error(self.key, value, self.allowed_values)
        return value


@dataclass(frozen=True, slots=True)
class TextSetting(Setting[str]):
    """A setting that holds printable text of limited length."""

    @property
    def allowed_values(self) -> str:
        return f"printable text of at most {TEXT_CHARACTERS_MAX} characters"

    def check(self, value: object) -> str:
        if (
            not isinstance(value, str)
            or len(value) > TEXT_CHARACTERS_MAX
            or not value.isprintable()
        ):
            raise invalid_value_error(self.key, value, self.allowed_values)
        return value


@dataclass(frozen=True, slots=True)
class PathSetting(Setting[str]):
    """A setting that holds the path of a file or directory, or is empty."""

    @property
    def allowed_values(self) -> str:
        return "a path, or empty"

    def check(self, value: object) -> str:
        if not isinstance(value, str):
            raise invalid_value_error(self.key, value, self.allowed_values)
        if len(value) > PATH_CHARACTERS_MAX or not value.isprintable() or "-----BEGIN" in value:
            # Do not quote the value, because it may be the secret itself.
            raise invalid_value_error(self.key, "…", "the path of a file, not its content")
        return value


def unknown_key_error(
    key: str, known_keys: Iterable[str], owner_description: str
) -> StreamlogError:
    """Return the error for an unknown key. It suggests similar keys."""
    keys = sorted(known_keys)
    similar_keys = get_close_matches(key, keys, n=3, cutoff=0.5)
    if similar_keys:
        hint = "did you mean " + " or ".join(similar_keys) + "?"
    else:
        hint = "known settings: " + ", ".join(keys)
    truncated_key = key if len(key) <= TEXT_CHARACTERS_MAX else key[:TEXT_CHARACTERS_MAX] + "…"
    return StreamlogError(
        Reason.INVALID_CONFIG,
        f"{truncated_key!r} is not a setting of {owner_description}; {hint}",
        {"key": truncated_key, "near": ",".join(similar_keys)},
    )


def parse_settings(
    values: Mapping[str, str], settings: Mapping[str, Setting[Any]], owner_description: str
) -> dict[str, object]:
    """Parse and validate the text of each setting in `values`, and return the typed values by key.

    `settings` has the known settings, and `owner_description` says whose they are, such as "a topic".
    Raises StreamlogError(INVALID_CONFIG) for the first invalid one.
    """
    values_by_key: dict[str, object] = {}
    for key in sorted(values):
        setting = settings.get(resolve_renamed_key(key))
        if setting is None:
            raise unknown_key_error(key, settings, owner_description)
        values_by_key[setting.key] = setting.parse(values[key])
    return values_by_key


def format_for_display(settings: Mapping[str, Setting[Any]], key: str, text: str) -> str:
    """Return a setting's value with units, for display.

    The text is returned unchanged if the key is unknown or the value is invalid.
    """
    setting = settings.get(key)
    if not isinstance(setting, IntegerSetting):
        return text
    try:
        value = setting.parse(text)
    except StreamlogError:
        return text
    return (
        UNLIMITED_WORDS[0] if value == setting.unlimited else format_quantity(value, setting.unit)
    )


def resolve_renamed_key(key: str) -> str:
    """Translate a setting's former key to its present one. Any other key is returned unchanged."""
    return next(
        (current_key for current_key, former_key in FORMER_KEYS.items() if key == former_key), key
    )


def field_name_of(key: str) -> str:
    """Return the name of a setting's dataclass field, such as `retention_ms` for "retention.ms".

    A renamed setting keeps its original field, because programs refer to it.
    """
    return FORMER_KEYS.get(key, key).replace(".", "_").replace("-", "_")
