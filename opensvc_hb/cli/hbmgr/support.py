"""hbmgr support: one archive with the files, logs and status of all nodes, without keys and passwords.

Each node masks its own secrets (`masking`). Files are chosen by name, so a key file is never packed.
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

from opensvc_hb.agent.support.remote import reason_of, ssh_argv
from opensvc_hb.cli import masking
from opensvc_hb.cli.hbmgr.arguments import Command, add_file, add_flag
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.daemon.journal.format import wall_clock_s
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.linux.process.programs import (
    STDOUT,
    Program,
)
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.log_permissions import read_file_tail
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.parsing.ini import read_tolerant

FILE_BYTES_MAX = 5 << 20  # a longer file is cut to its end
ANSWER_BYTES_MAX = 256 << 20
COMMAND_LIMIT_S = 30.0
NODE_LIMIT_S = 600.0
_OWN_COMMANDS = ("--version", "status --all", "status --format json", "links", "check --all", "agent")
_SYSTEM_COMMANDS = ("uname -a", "cat /etc/os-release", "ip address", "journalctl -u opensvc-hb -n 5000")


def write_archive(options: argparse.Namespace, root: Root) -> ExitCode:
    """Write the archive; a node that does not answer is named, and makes the exit code 9."""
    if options.told:
        print(f"\n{json.dumps(_collect_texts(root))}")  # the newline ends any output of a login script
        return ExitCode.DONE
    stem = time.strftime(f"hbmgr-support-{node_name()}-%Y%m%d-%H%M%S")
    path = (options.output or Path(f"{stem}.tar.gz")).absolute()
    if path.exists():
        raise HbError(f"{path}: exists already: name a new file after --output")
    tar_buffer = io.BytesIO()
    missing = []
    try:
        nodes = {node_name(), *read_nodes(root.hb / "nodes")}
    except HbError as error:
        nodes = {node_name()}
        missing = [f"the other nodes are missing: {error}"]
    with tarfile.open(fileobj=tar_buffer, mode="w:gz") as archive:
        for node in sorted(nodes):
            try:
                text_by_file = _collect_texts(root) if node == node_name() else _collect_remote(node)
            except (OSError, ValueError, subprocess.TimeoutExpired) as error:
                missing.append(f"{node} is missing ({error}): type hbmgr support there as root")
                text_by_file = {"missing.txt": missing[-1]}
            for file, text in text_by_file.items():
                file_bytes = text.encode("utf-8", "replace")
                member = tarfile.TarInfo(f"{stem}/{node}/{file}")
                member.size = len(file_bytes)
                member.mode = 0o600
                member.mtime = int(wall_clock_s())
                archive.addfile(member, io.BytesIO(file_bytes))
    replace_file(path, tar_buffer.getvalue())
    lines = [f"{path}: written; keys and passwords are masked, host names and addresses are not", *missing]
    print_result(options, {"ok": not missing, "path": str(path), "missing": missing}, "\n".join([*lines, ""]))
    return ExitCode.PARTLY if missing else ExitCode.DONE


def _collect_remote(peer: str) -> dict[str, str]:
    argv = ssh_argv(peer, ("hbmgr", "support", "--told"))
    ssh_result = Program(argv, output_bytes_max=ANSWER_BYTES_MAX).run(NODE_LIMIT_S)
    if ssh_result.status:
        raise OSError(reason_of(ssh_result.stderr, status=ssh_result.status))
    return dict(json.loads(ssh_result.stdout.rstrip().rpartition("\n")[2]))


def _collect_texts(root: Root) -> dict[str, str]:
    """Return this node's masked texts by file name; raises OSError if a secret cannot be read."""
    conf_files: list[Path] = []
    for folder in (root.hb, root.hb / "conf.d", root.etc, *root.etc.glob("namespaces/*/svc")):
        conf_files += [*folder.glob("*.conf"), *folder.glob("*.env")]
    texts = {**_read_files(root, conf_files), **_run_commands()}
    public_names = {node_name(), *(path.stem for path in conf_files)}
    secrets: set[str] = set()
    for path in conf_files:
        configuration, _ = read_tolerant(path)
        secrets.update(masking.secrets_of(configuration, public_names))
    for path in root.hb.rglob("*"):
        if not re.search(r"^(nodes|monitor|services)|\.conf", path.name):
            secrets.update(masking.secrets_in_file(path))
    for text in texts.values():
        secrets.update(masking.named_secrets(text))
    return {name: masking.mask_secrets(text, secrets) for name, text in texts.items()}


def _read_files(root: Root, conf_files: list[Path]) -> dict[str, str]:
    tables = [root.hb / name for name in ("nodes", "monitor", "services")]
    logs = [*root.log.glob("hb*.journal*"), *root.log.glob("*.log"), *root.outputs.glob("svc_*.log")]
    logs = [path for path in logs if not path.is_symlink()]
    texts = {}
    for path in filter(Path.is_file, (*tables, *conf_files, *logs)):
        with path.open("rb") as file:
            text = read_file_tail(file, FILE_BYTES_MAX).decode("utf-8-sig", "replace")
        if path in conf_files:
            text = masking.without_private_values(text)
        if path not in logs:
            text = re.sub(r"(?<!\S)[#;].*", "#", text)  # people keep passwords in comments
        texts[str(path.relative_to(root.top))] = text
    return texts


def _run_commands() -> dict[str, str]:
    texts = {}
    for line in (*(f"hbmgr {hbmgr_args}" for hbmgr_args in _OWN_COMMANDS), *_SYSTEM_COMMANDS):
        program, *arguments = line.split()
        argv = [sys.executable, "-I", "-m", "opensvc_hb.cli.hbmgr"] if program == "hbmgr" else [program]
        try:
            output = Program([*argv, *arguments], stderr=STDOUT).run(COMMAND_LIMIT_S).stdout
        except (OSError, subprocess.TimeoutExpired) as error:
            output = str(error)
        texts[f"commands/{re.sub('[ /-]+', '-', line)}.txt"] = output
    return texts


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_file(parser, "--output", "(hbmgr-support-NODE-TIME.tar.gz)")
    add_flag(parser, "--told", argparse.SUPPRESS)


COMMANDS = {"support": Command(write_archive, _add_options)}
