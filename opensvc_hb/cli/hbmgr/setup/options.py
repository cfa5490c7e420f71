"""What is the cluster to have? From the options, and from questions where somebody can answer them.

Without a terminal, or where an option says what guards the cluster, nothing is asked.
"""

from __future__ import annotations

import argparse
import re
import sys
from codecs import BOM_UTF8
from pathlib import Path
from typing import Any, Dict, List, Mapping, Optional, Sequence, Set, Tuple

from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.cli.hbmgr.setup import questions
from opensvc_hb.cli.hbmgr.setup.joining import NETWORKS, rows_of
from opensvc_hb.cli.hbmgr.setup.plan import (
    SECRET,
    TIMEOUT_S,
    Address,
    Cards,
    Etcd,
    File,
    SeenDisk,
    WantedCluster,
    Way,
    cards_text,
    disks_of_both,
    ways_between,
)
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.text_file import MAX_BYTES

GUARD_OPTIONS = ("disk", "etcd", "card", "networks_alone")
_NO_GUARD = (
    "setup: say what tells a dead node from one that is unreachable: --disk DEVICE, --etcd URL, "
    "--card NODE=ADDRESS; or --networks-alone: then both run the services when all networks are cut"
)


def may_ask(options: argparse.Namespace) -> bool:
    """Tell whether to ask questions: there is a terminal, and the options leave something open."""
    said = any(getattr(options, name) for name in GUARD_OPTIONS)
    return not said and options.format != "json" and sys.stdin.isatty()


def wanted(
    options: argparse.Namespace, here: Mapping[str, Any], there: Mapping[str, Any]
) -> Tuple[WantedCluster, List[File]]:
    """Return the cluster that the options describe, and its files with passwords and certificates."""
    asks = may_ask(options)
    if not asks and not any(getattr(options, name) for name in GUARD_OPTIONS):
        raise WrongInvocation(_NO_GUARD)
    if options.networks_alone and (options.disk or options.etcd or options.card):
        raise WrongInvocation("setup: --networks-alone goes with none of --disk, --etcd and --card")
    ways = _ways(options, here, there, asks)
    wish = WantedCluster(here["node"], there["node"], ways, here["folder"], timeout_s=options.timeout)
    brought: Dict[str, File] = {}
    if not asks:
        return (
            wish._replace(
                disk=options.disk or "",
                etcd=_etcd(options, here, brought) if options.etcd else None,
                cards=_cards(options, {wish.here, wish.there}, brought) if options.card else None,
            ),
            list(brought.values()),
        )
    disks = disks_of_both(_disks(here), _disks(there))
    guard = questions.guard(bool(disks))
    if guard == questions.DISK:
        wish = wish._replace(disk=questions.disk(disks))
    elif guard == questions.ETCD:
        options.etcd = questions.asked("Its URL, such as https://vote.example.com:2379", "", questions.word)
        wish = wish._replace(etcd=_etcd(options, here, brought))
    elif guard == questions.CARDS:
        for node in (wish.here, wish.there):
            options.card.append(
                f"{node}={questions.asked(f'Address of the card of {node}', '', questions.word)}"
            )
        options.card_user = questions.asked("User of the cards", "", questions.word)
        password = questions.secret("Password")
        brought[_CARD_PASSWORD] = File(_CARD_PASSWORD, f"{password}\n", SECRET)
        wish = wish._replace(cards=_cards(options, {wish.here, wish.there}, brought))
    return wish, list(brought.values())


def contradicting(options: argparse.Namespace, here: Mapping[str, Any], files: Mapping[str, str]) -> str:
    """Return the option that an existing cluster's files contradict; "" for none."""
    rows = rows_of(files["monitor"])
    slots = {row[2] for row in rows if row[1] not in NETWORKS}
    own = {address[1] for address in here["addresses"]}
    used = {row[2] for row in rows if row[1] == "net" or (row[1] == "unicast" and row[3] in own)}
    wrong = {
        "--disk": options.disk and options.disk not in slots,
        "--etcd": options.etcd and options.etcd not in slots,
        "--networks-alone": options.networks_alone and (slots or _has_fences(files)),
        "--networks": options.networks and used and set(re.split(r"[,\s]+", options.networks)) != used,
        "--timeout": options.timeout != TIMEOUT_S and f"{options.timeout:g}" not in {row[-1] for row in rows},
        "--card": options.card and not _has_fences(files),
    }
    return next((option for option, is_wrong in wrong.items() if is_wrong), "")


def _has_fences(files: Mapping[str, str]) -> bool:
    return any(
        re.search(r"(?mi)^\s*\[fence#", text) for name, text in files.items() if name.endswith(".conf")
    )


def fence_names(node: str) -> Tuple[str, str]:
    """Return the names of the files with the password and the fence section of a node that joins."""
    return f"card-{node}.password", f"conf.d/fence-{node}.conf"


def fence_of(options: argparse.Namespace, new: Mapping[str, Any], model: Mapping[str, Any]) -> List[File]:
    """Return the files by which a cluster that powers its nodes off can do so with a new node."""
    node, names = new["node"], fence_names(new["node"])
    if names[1] in new["files"] or not _has_fences(model["files"]):
        return [File(name, new["files"][name], new["modes"][name]) for name in names if name in new["files"]]
    if not options.card:
        raise WrongInvocation(
            f"setup: this cluster powers a silent node off: give --card {node}=ADDRESS --card-user USER "
            f"--card-password-file FILE, or write [fence#{node}] into {new['folder']}/{names[1]} on {node}"
        )
    brought: Dict[str, File] = {}
    cards = _cards(options, {node}, brought)
    text = cards_text(cards._replace(password_file=names[0]), model["folder"])
    return [brought[cards.password_file]._replace(name=names[0]), File(names[1], text.lstrip())]


_CARD_PASSWORD = "card.password"  # noqa: S105 - a file
_CA, _ETCD_USER, _ETCD_PASSWORD = "vote.pem", "opensvc", "opensvc.password"  # as docs/vote.md has them


def _disks(looked: Mapping[str, Any]) -> List[SeenDisk]:
    return [SeenDisk(tuple(names), size, held) for names, size, held in looked["disks"]]


def _ways(
    options: argparse.Namespace, here: Mapping[str, Any], there: Mapping[str, Any], asks: bool
) -> Sequence[Way]:
    own, other = here["node"], there["node"]
    ways = ways_between(*([Address(*fields) for fields in each["addresses"]] for each in (here, there)))
    if not ways:
        raise WrongInvocation(f"setup: {own} and {other} have no network in common: see ip address on both")

    def chosen(text: str) -> List[Way]:
        names = [name for name in re.split(r"[,\s]+", text) if name]
        known = {way.here.interface: way for way in ways}
        strange = [name for name in names if name not in known]
        if strange or not names:
            what = (
                f"{', '.join(strange)}: {own} shares no network there with {other}"
                if strange
                else "none named"
            )
            raise ValueError(f"{what} (have {', '.join(known)})")
        return [known[name] for name in dict.fromkeys(names)]

    if options.networks is None:
        return questions.networks(own, other, ways, chosen) if asks else ways
    try:
        return chosen(options.networks)
    except ValueError as error:
        raise WrongInvocation(f"setup --networks: {error}") from None


def _etcd(options: argparse.Namespace, here: Mapping[str, Any], brought: Dict[str, File]) -> Etcd:
    """Return the etcd settings; without options, use the CA and password files of docs/vote.md."""
    is_there = here["files"].__contains__
    ca = _beside(options.etcd_ca, here, brought) or (_CA if is_there(_CA) else "")
    password = _beside(options.etcd_password_file, here, brought, SECRET)
    password = password or (_ETCD_PASSWORD if is_there(_ETCD_PASSWORD) else "")
    for name in filter(None, (ca, password)):
        brought.setdefault(
            name, File(name, here["files"].get(name, ""), SECRET if name == password else 0o644)
        )
    user = options.etcd_user or (_ETCD_USER if password else "")
    return Etcd(options.etcd, options.etcd_prefix, ca, user, password)


def _cards(options: argparse.Namespace, nodes: Set[str], brought: Dict[str, File]) -> Cards:
    addresses = dict(text.partition("=")[::2] for text in options.card)
    if set(addresses) != nodes or not all(addresses.values()):
        wanted_words = " ".join(f"--card {node}=ADDRESS" for node in sorted(nodes))
        raise WrongInvocation(f"setup: each node has a card of its own: {wanted_words}")
    password = _beside(options.card_password_file, {"folder": ""}, brought, SECRET)
    if not options.card_user or not (password or _CARD_PASSWORD in brought):
        raise WrongInvocation("setup: the cards want --card-user USER and --card-password-file FILE")
    return Cards(addresses, options.card_user, password or _CARD_PASSWORD)


def _beside(
    path: Optional[Path], here: Mapping[str, Any], brought: Dict[str, File], mode: int = 0o644
) -> str:
    """Add a file to those copied into both nodes' heartbeat directory; return its name, "" for None."""
    if path is None:
        return ""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be read: {error.strerror}") from error
    if not data or len(data) > MAX_BYTES:
        raise ConfigurationError(str(path), 0, "", "is empty, or too long for what it is to hold")
    data = data.removeprefix(BOM_UTF8).replace(b"\r\n", b"\n")  # as Notepad saves it
    brought[path.name] = File(path.name, data.decode("latin-1"), mode)
    return path.name
