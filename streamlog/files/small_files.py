"""Reads the small files that people write: settings, profiles, passwords, tokens and PEM files.

The node, the client and the command line all read such files through this module, so a file means
the same to each of them, whichever editor saved it. `decode_text` is the only function that decides
how the bytes become text. The module uses the standard library only.

Invariant: no error repeats the content of a file, because the content may be a secret.
"""

from __future__ import annotations

import codecs
import re
import stat
import unicodedata
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

BYTES_MAX: Final = 4 * 1024 * 1024
ENCODING_PROBE_BYTES: Final = 4
"""The number of bytes from the start of a file that `detect_encoding` needs."""
QUOTES: Final = "\"'\u201c\u201d\u201e\u2018\u2019"
"""Straight quotes, and the curly ones that word processors put in their place."""

_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # It begins with the mark of UTF-16, so it comes first.
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_UTF16_WITHOUT_MARK: Final = (
    (re.compile(rb"([\t\n\r\x20-\x7e]\0){2}"), "utf-16-le"),
    (re.compile(rb"(\0[\t\n\r\x20-\x7e]){2}"), "utf-16-be"),
)
"""Patterns for two ASCII characters in UTF-16, which reveal a file without a byte-order mark.

See RFC 4627, section 3.
"""
_PEM_BLOCK: Final = re.compile(r"(-----BEGIN ([A-Z0-9 ]{1,64})-----)([^-]*)(-----END \2-----)")
_PEM_FOR_OPENSSL: Final = re.compile(
    rb"(?m)^(\xef\xbb\xbf)?-----BEGIN [A-Z0-9 ]+-----[\0-\t\v- \x80-\xff]*\n"
)


class UnusableFile(ValueError):
    """A settings, password, token or PEM file is missing, unreadable or malformed.

    The message lacks the file's name, which `message_for` puts in front.
    """

    def message_for(self, file_name: object) -> str:
        """Return the complete error message for the file with this name."""
        if isinstance(self.__cause__, OSError):
            return f"cannot read {file_name}: {self.__cause__.strerror}"
        return f"{file_name} {self}"


def read_bytes(path: Path, *, bytes_max: int = BYTES_MAX, pipe: bool = False) -> tuple[bytes, int]:
    """Return the content and the mode of a file. This blocks.

    Args:
        path: The file.
        bytes_max: The largest size that is accepted.
        pipe: Accept a pipe or a device too. Opening one may block forever, so only a command that
            reads the file once should allow it.

    Raises:
        UnusableFile: The file is missing, unreadable, too large or of the wrong kind.
    """
    try:
        mode = path.stat().st_mode
        if not (stat.S_ISREG(mode) or pipe):
            raise UnusableFile("is not a regular file")
        with path.open("rb") as file:
            return read_stream(file, bytes_max=bytes_max), mode
    except OSError as error:
        raise UnusableFile(f"cannot be read: {error.strerror}") from error


def read_stream(file: BinaryIO, *, bytes_max: int = BYTES_MAX) -> bytes:
    """Return the rest of an open file. Raises UnusableFile when it is too large, and OSError."""
    content = file.read(bytes_max + 1)
    if len(content) > bytes_max:
        raise UnusableFile(f"is larger than {bytes_max:,} bytes")
    return content


def detect_encoding(first_bytes: bytes) -> tuple[str | None, int]:
    """Return the encoding that the first bytes of a file show, and the size of its byte-order mark.

    The encoding is None when the bytes show none. The size is 0 for a file without a mark.
    """
    for byte_order_mark, encoding in _BYTE_ORDER_MARKS:
        if first_bytes.startswith(byte_order_mark):
            return encoding, len(byte_order_mark)
    return next(
        (encoding for pattern, encoding in _UTF16_WITHOUT_MARK if pattern.match(first_bytes)), None
    ), 0


def decode_text(content: bytes, *, fallback: str | None = None) -> str:
    r"""Return the text of a file in UTF-8, UTF-16 or UTF-32, with `\n` at the end of each line.

    Byte-order marks are removed at the start of every line, because joined files have them there.

    Args:
        content: The bytes of the file.
        fallback: The encoding to assume for a file that is not UTF-8. It must map every byte.

    Raises:
        UnusableFile: The file is in another encoding. The message names the line.
    """
    encoding = detect_encoding(content)[0] or "utf-8"
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        if fallback is None or encoding != "utf-8":
            line_number = content[: error.start].decode(encoding).count("\n") + 1
            raise UnusableFile(
                f"is not text in {encoding.upper()} (line {line_number}); save it as UTF-8"
            ) from None
        text = content.removeprefix(codecs.BOM_UTF8).decode(fallback)
    if text.lstrip("\ufeff").startswith("{\\rtf"):
        raise UnusableFile("is saved as rich text (RTF); save it as plain text")
    return re.sub("(?m)^\ufeff+", "", re.sub(r"\r+\n|\r", "\n", text)).removesuffix("\x1a")


def parse_password_file(content: bytes) -> str:
    """Return the only line of a password file that is not blank. Raises UnusableFile.

    Spaces and quotes on that line belong to the password, since a password may have them.
    `password_warning` describes them.
    """
    # One line of UTF-8 is taken exactly, even if it looks like another encoding or holds a `\r`.
    with suppress(UnicodeDecodeError):
        verbatim_text = content.decode("utf-8-sig").rstrip("\r\n")
        if verbatim_text and "\n" not in verbatim_text:
            return verbatim_text
    lines = [line for line in decode_text(content).split("\n") if line.strip()]
    if not lines:
        raise UnusableFile("is empty; it must have one line, with the password")
    if len(lines) > 1:
        raise UnusableFile(f"must have one line, with the password, but has {len(lines)}")
    return lines[0]


def password_warning(password: str) -> str:
    """Describe characters of a password from a file that its author may not have meant.

    The result completes a sentence that begins with the file's name. It is empty for an ordinary
    password.
    """
    if "\0" in password:
        return "seems to be UTF-16 without a byte-order mark; save it as UTF-8"
    if password != password.strip():
        suspicious_part = "a space or tab at the start or end of its line"
    elif password[0] in QUOTES and password[-1] in QUOTES:
        suspicious_part = "quotes around its line"
    elif any(unicodedata.category(character) in {"Cc", "Cf"} for character in password):
        suspicious_part = "an invisible character"
    else:
        return ""
    return f"has {suspicious_part}, and that counts as part of the password"


def parse_token_file(content: bytes) -> str:
    """Return an API key or a JWT without the spaces and quotes around it. Raises UnusableFile."""
    return decode_text(content).replace("\u200b", "").strip().strip(QUOTES)


def normalize_pem(content: bytes, *, opened_by_name: bool = False) -> bytes:
    """Return PEM in the form that every TLS library accepts.

    This repairs the encoding, the line ends, indentation, and blocks that were pasted as one line.
    Content without a PEM block is returned as it is, for the caller's parser to refuse.

    Args:
        content: The bytes of the file.
        opened_by_name: OpenSSL will open the file itself, as it must for a certificate that is
            presented and for its key. A file that needs a repair is then refused.

    Raises:
        UnusableFile: The message names what is wrong with the form of the file.
    """
    text = decode_text(content, fallback="latin-1")
    if not _PEM_BLOCK.search(text):
        return content.removeprefix(codecs.BOM_UTF8)
    if opened_by_name and not _PEM_FOR_OPENSSL.search(content):
        encoding = detect_encoding(content)[0] or "utf-8"
        if encoding != "utf-8":
            cause = f"is saved as {encoding.upper()}; save it as UTF-8"
        elif b"\r" in content and b"\n" not in content:
            cause = r"has carriage returns as line ends; tr '\r' '\n' converts them"
        else:
            cause = "is indented or has lost its line breaks; -----BEGIN needs a line of its own"
        raise UnusableFile(f"cannot be read by OpenSSL because it {cause}")
    blocks = []
    for begin_line, _, body, end_line in _PEM_BLOCK.findall(text):
        base64_text = "".join(re.sub(r"\\[rn]", "", body).split())
        blocks += [begin_line, *re.findall(".{1,64}", base64_text), end_line]
    # A block that is cut off or has headers (an encrypted key) must reach the caller's parser.
    is_complete = text.count("-----BEGIN ") == len(_PEM_BLOCK.findall(text))
    return ("\n".join(blocks) + "\n" if is_complete else text).encode()
