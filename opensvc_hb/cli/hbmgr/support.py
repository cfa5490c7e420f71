"""hbmgr support: one archive with the files, logs and status of all nodes, without keys and passwords.

Each node masks its own secrets. A secret is found by the name or option in front of it, or by its value in
the configuration. Files are chosen by name, so a key file is never packed.
"""

from __future__ import annotations

import argparse
import io
import json
import re
import subprocess
import sys
import tarfile
import time
from pathlib import Path
from typing import Iterable, Iterator

from opensvc_hb.agent.support.remote import reason_of, ssh_argv
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.daemon.journal.format import wall_s
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.fencing.device import spellings
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.linux.process.bounded_io import run_bounded
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.log_permissions import end_of_file
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.parsing.ini import Configuration, read_tolerant

FILE_BYTES_MAX, ANSWER_BYTES_MAX = 5 << 20, 256 << 20  # of a longer file only the end is packed
COMMAND_LIMIT_S, NODE_LIMIT_S = 30.0, 600.0
SECRET_CHARS_MIN = 4  # a shorter value is masked only after its name, because it is part of many words
SECRET_FILE_BYTES_MAX = 16384  # a larger file is a program, and no password file
_OWN_COMMANDS = ("--version", "status --all", "status --format json", "links", "check --all", "agent")
_SYSTEM_COMMANDS = ("uname -a", "cat /etc/os-release", "ip address", "journalctl -u opensvc-hb -n 5000")
_WORDS = r"(?:passw(?:or)?d|passphrase|pass(?![a-z])|pwd|secret|token|community|(?:[_-]|api)(?:key|kg)\b)"
_NAME = rf"{_WORDS}(?![\w-]*[_-](?:file|path|script))[\w@.-]{{0,80}}"
_VALUE = r"""(\\?"[^"\n]*"|'[^'\n]*'|(?:[^\s"\\]|\\[^"\n])+)"""
_COMMAND_KEYWORD = re.compile(
    r"(_script|cmd|command|environment)$|^(check|start|stop|info|script)$|^(blocking_)?(pre|post)_"
)
_PATTERNS = (  # the second group is the secret
    rf"(?im)^([ \t]*[\w-]{{0,80}}{_NAME}[ \t]*[=:][ \t]*)(.+)",  # a keyword's line
    rf"""(?i)(["'][\w-]{{0,80}}{_NAME} ?[=:] ?)([^"'\n]*[^"'\n\\])""",  # 'PASSWORD=two words'
    rf"""(?i)({_NAME}\\?["']?[ \t]*[=:][ \t]*){_VALUE}""",  # password=word, "password": "word"
    rf"(?i)(\s-[\w-]{{0,80}}{_NAME}[ \t]+|\s(?-i:-P)[ \t]+|\bBearer ){_VALUE}",  # --password word
    rf"(\b(?:mysql|mariadb)[^\n]{{0,200}}? -p){_VALUE}",
    rf"(\b(?:redis|valkey)-cli[^\n]{{0,200}}? -a +|\s(?:-u|--user)[ =]+[\w.-]+:){_VALUE}",
    r"(://[^\s/:@]*:)([^\s/]+)(?=@)",  # in a URL
    r"(PRIVATE KEY-----)([\w\s+/=\\]{64,})",
)


def write_archive(options: argparse.Namespace, root: Root) -> ExitCode:
    """Write the archive; a node that does not answer is named, and makes the exit code 9."""
    if options.told:
        print(f"\n{json.dumps(_collect(root))}")  # a line of its own, after the output of a login script
        return ExitCode.DONE
    name = time.strftime(f"hbmgr-support-{node_name()}-%Y%m%d-%H%M%S")
    path = (options.output or Path(f"{name}.tar.gz")).absolute()
    if path.exists():
        raise HbError(f"{path}: exists already: name a new file after --output")
    packed, missing = io.BytesIO(), []
    try:
        nodes = {node_name(), *read_nodes(root.hb / "nodes")}
    except HbError as error:
        nodes, missing = {node_name()}, [f"the other nodes are missing: {error}"]
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for node in sorted(nodes):
            try:
                texts = _collect(root) if node == node_name() else _collect_on(node)
            except (OSError, ValueError, subprocess.TimeoutExpired) as error:
                missing.append(f"{node} is missing ({error}): type hbmgr support there as root")
                texts = {"missing.txt": missing[-1]}
            for file, text in texts.items():
                data, member = text.encode("utf-8", "replace"), tarfile.TarInfo(f"{name}/{node}/{file}")
                member.size, member.mode, member.mtime = len(data), 0o600, int(wall_s())
                archive.addfile(member, io.BytesIO(data))
    replace_file(path, packed.getvalue())
    lines = [f"{path}: written; keys and passwords are masked, host names and addresses are not", *missing]
    print_result(options, {"ok": not missing, "path": str(path), "missing": missing}, "\n".join([*lines, ""]))
    return ExitCode.PARTLY if missing else ExitCode.DONE


def _collect_on(peer: str) -> dict[str, str]:
    argv = ssh_argv(peer, ("hbmgr", "support", "--told"))
    result = run_bounded(argv, NODE_LIMIT_S, most_bytes=ANSWER_BYTES_MAX)
    if result.returncode:
        raise OSError(reason_of(result.stderr, status=result.returncode))
    return dict(json.loads(result.stdout.rstrip().rpartition("\n")[2]))


def _collect(root: Root) -> dict[str, str]:
    """Return this node's masked texts by file name; raises OSError if a secret cannot be read."""
    folders = (root.hb, root.hb / "conf.d", root.etc, *root.etc.glob("namespaces/*/svc"))
    settings = [path for folder in folders for path in (*folder.glob("*.conf"), *folder.glob("*.env"))]
    secrets = {secret for path in settings for secret in _secrets_of(read_tolerant(path)[0])}
    for path in root.hb.rglob("*"):
        if not re.search(r"^(nodes|monitor|services)|\.conf", path.name):
            secrets.update(_secrets_in_file(path))
    tables = [root.hb / name for name in ("nodes", "monitor", "services")]
    logs = [*root.log.glob("hb*.journal*"), *root.log.glob("*.log"), *root.outputs.glob("svc_*.log")]
    texts = {}
    for path in filter(Path.is_file, (*tables, *settings, *(log for log in logs if not log.is_symlink()))):
        with path.open("rb") as file:  # a comment may have a password in any form, so comments are left out
            text = end_of_file(file, FILE_BYTES_MAX).decode("utf-8", "replace")
        texts[str(path.relative_to(root.top))] = text if path in logs else re.sub(r"(?<!\S)[#;].*", "#", text)
    for line in (*(f"hbmgr {words}" for words in _OWN_COMMANDS), *_SYSTEM_COMMANDS):
        program, *arguments = line.split()
        argv = [sys.executable, "-I", "-m", "opensvc_hb.cli.hbmgr"] if program == "hbmgr" else [program]
        try:
            output = run_bounded([*argv, *arguments], COMMAND_LIMIT_S, stderr=subprocess.STDOUT).stdout
        except (OSError, subprocess.TimeoutExpired) as error:
            output = str(error)
        texts[f"commands/{re.sub('[ /-]+', '-', line)}.txt"] = output
    return {name: masked(text, secrets) for name, text in texts.items()}


def _secrets_of(file: Configuration) -> Iterator[str]:
    """Yield the secrets of a configuration, also those that it takes from [env] or from another file."""
    for entry in (entry for section in file.sections for entry in file.entries(section)):
        line = f"{entry.keyword} = {entry.value}"
        values = [match[2] for pattern in _PATTERNS for match in re.finditer(pattern, line)]
        if re.fullmatch(rf"key|uuid|[\w-]*{_NAME}", entry.keyword):
            values += entry.value.splitlines()
        if _COMMAND_KEYWORD.search(entry.keyword.partition("@")[0]) and re.search(r"[\s=]", entry.value):
            values += [*entry.value.splitlines(), entry.value.split(maxsplit=1)[-1]]  # any word may be secret
        for keyword in re.findall(r"env\.([\w-]+)", " ".join(values)) if "env" in file.sections else ():
            values += [other.value for other in file.entries("env") if other.keyword == keyword]
        for value in values:
            yield from (value, value.strip("\"'").partition(",")[0])
        if re.search(rf"(?i){_WORDS}|credentials|identity|^key", line):
            for path in re.findall(r"/[^\s,\"']+", entry.value):
                yield from _secrets_in_file(Path(path))


def _secrets_in_file(path: Path) -> list[str]:
    """Return each line of a password file or key file, and the value at the end of that line."""
    is_small = path.is_file() and 0 < path.stat().st_size <= SECRET_FILE_BYTES_MAX
    text = path.read_text("utf-8-sig", "replace") if is_small else ""
    values = [*map(str.strip, text.splitlines()), *re.findall(r"(?m)^(?:key \d+ |\w*pass\w*=)(.+)", text)]
    return [] if text.startswith("#!") else values


def masked(text: str, secrets: Iterable[str]) -> str:
    """Return a text with `***` in the place of each secret."""
    forms = {form for secret in secrets if len(secret) >= SECRET_CHARS_MIN for form in spellings(secret, ())}
    for form in sorted(forms, key=len, reverse=True):
        text = text.replace(form, "***")
    for pattern in _PATTERNS:
        text = re.sub(pattern, r"\1***", text)
    return text
