"""Finds the words of another program's output that may be passwords. Pure.

A program quotes what it cannot read. Our findings reach readers who may not read that file: other nodes, the
web page, `notify`. So such output passes one of these functions first, and before it is shortened.
"""

import re
from collections.abc import Iterable, Iterator

MASK = "***"
SECRET_CHARS_MIN = 4  # a shorter secret is not masked by its value, which would match ordinary words
SENSITIVE_WORDS = (
    r"(?:passw(?:or)?d|passphrase|pass(?![a-z])|pwd|secret|token|community|(?:[_-]|api)(?:key|kg)\b)"
)
SECRET_NAME = rf"{SENSITIVE_WORDS}(?![\w-]*[_-](?:file|path|script))[\w@.-]{{0,80}}"
_VALUE_RE = r"""(\\?"[^"\n]*"|'[^'\n]*'|(?:[^\s"\\]|\\[^"\n])+)"""
SECRET_PATTERNS = (  # in each regex, group 2 is the secret to mask
    rf"(?im)^([ \t]*[\w-]{{0,80}}{SECRET_NAME}[ \t]*[=:][ \t]*)(.+)",  # a line such as `password = word`
    rf"""(?i)(["'][\w-]{{0,80}}{SECRET_NAME} ?[=:] ?)([^"'\n]*[^"'\n\\])""",  # 'PASSWORD=two words'
    rf"""(?i)({SECRET_NAME}\\?["']?[ \t]*[=:][ \t]*){_VALUE_RE}""",  # password=word, "password": "word"
    rf"(?i)(\s-[\w-]{{0,80}}{SECRET_NAME}[ \t]+|\s(?-i:-P)[ \t]+|\bBearer ){_VALUE_RE}",  # --password word
    rf"(\b(?:mysql|mariadb)[^\n]{{0,200}}? -p){_VALUE_RE}",
    rf"(\b(?:redis|valkey)-cli[^\n]{{0,200}}? -a +|\s(?:-u|--user)[ =]+[\w.-]+:){_VALUE_RE}",
    r"(://[^\s/:@]*:)([^\s/]+)(?=@)",  # the password in a URL
    r"(PRIVATE KEY-----)([\w\s+/=\\]{64,})",
    # Compose, docker and podman quote a file of variables in these messages.
    r"""(\bThe \\?"?)(\w+)(?=\\?"? variable is not set)""",
    r"(?i)(unterminated quoted value |in variable name |invalid template: |invalid variable: )(.+)",
    r"(escape any \$ with another \$\.\s+|(?i:invalid interpolation format for .*: ))(.+)",
    r"(variable '|no variable name on line ')(.+)(?=' contains whitespaces|'$)",
)
# A quotation ends with its line if its quote is not closed. An apostrophe begins none.
_QUOTATION = r"""(?<!\w)(\\?["'`])(.*?)((?<!\\)\1(?!\w)|$)"""
_PATH = r"/[\w./-]*"
_WORD = rf"[^\W_]{{{SECRET_CHARS_MIN},}}"


def named_secrets(text: str) -> Iterator[str]:
    """Yield the values that follow a name or an option such as `password`."""
    for pattern in SECRET_PATTERNS:
        for match in re.finditer(pattern, text):
            value = match[2].strip("\\\"' \r")
            yield value
            yield value.partition(",")[0]  # further mount options may follow


def without_secrets(output: str) -> str:
    """Mask each value that has a name such as `password`, or that a known message quotes."""
    secrets = {secret for secret in named_secrets(output) if len(secret) >= SECRET_CHARS_MIN}
    for pattern in SECRET_PATTERNS:
        output = re.sub(pattern, rf"\1{MASK}", output)
    for secret in sorted(secrets, key=len, reverse=True):
        output = output.replace(secret, MASK)
    return output


def without_quotations(output: str) -> str:
    """Also mask each quotation but a path: for a program that reads files with passwords."""

    def masked(match: re.Match[str]) -> str:
        return match[0] if re.fullmatch(_PATH, match[2]) else f"{match[1]}{MASK}{match[3]}"

    return re.sub(_QUOTATION, masked, without_secrets(output), flags=re.MULTILINE)


def words_of(values: Iterable[str]) -> set[str]:
    """Return the parts of values that a program may print alone."""
    words: set[str] = set()
    for value in values:
        words.update(re.findall(_WORD, value))
    return words


def variable_values(text: str) -> list[str]:
    """Return the values in a file of variables. A line without a name may continue a value."""
    lines = [line for line in text.splitlines() if not line.lstrip().startswith("#")]
    return [re.sub(r"^\s*(export\s+)?[A-Za-z_][\w.]*\s*=", "", line) for line in lines]


def without_words(output: str, words: set[str]) -> str:
    return re.sub(_WORD, lambda match: MASK if match[0] in words else match[0], output)
