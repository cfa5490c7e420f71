"""Which lines have an address of only one node, and which settings has no program tried?"""

import ipaddress
import time

import pytest

from opensvc_hb.agent.adapters.comparison import node_addresses
from opensvc_hb.agent.adapters.comparison.untried import Reader, unit_reader, untried_note
from opensvc_hb.linux.managers.systemd_unit import parse_properties
from opensvc_hb.linux.network.addresses import Interface, InterfaceAddress, NetState
from opensvc_hb.node.paths import Root

INTERFACES = (Interface(1, "lan", True, False, True, b""), Interface(2, "wg0", True, False, False, b""))
N1 = {"192.0.2.1": "lan", "2001:db8::1": "lan", "192.0.2.80": "lan", "10.8.0.1": "wg0", "10.9.0.1": "lan"}
N2 = {"192.0.2.2": "lan", "2001:db8::2": "lan", "10.9.0.1": "lan"}


def be_node(monkeypatch, addresses):
    entries = [InterfaceAddress(dev, ipaddress.ip_address(ip), 24, False) for ip, dev in addresses.items()]
    monkeypatch.setattr(node_addresses, "read_network", lambda: NetState(INTERFACES, tuple(entries)))


@pytest.mark.parametrize(
    ("text", "numbers"),
    [
        ("\n# a\n\n; b\nbind 127.0.0.1 192.0.2.1", [5]),
        ("listen [2001:DB8::1]:80;", [1]),
        ("url = http://192.0.2.1:8080/", [1]),
        ("replicaof 192.0.2.2\nbind 192.0.2.1", [2]),
        ("bind 10.9.0.1 192.0.2.1", [1]),
        ("allow 192.0.2.1;\nallow 192.0.2.2;", []),
        ("bind 192.0.2.80 192.0.2.10 # 192.0.2.1", []),
        ("Address = 10.8.0.1/24", []),
        ("bind 10.9.0.1", []),
    ],
)
def test_line_is_foreign_if_only_the_source_has_its_address(tmp_path, monkeypatch, text, numbers):
    (tmp_path / "conf").write_text(text)
    be_node(monkeypatch, N1)
    lines = list(node_addresses.address_lines(Root(tmp_path), [f"{tmp_path}/conf"], ["192.0.2.80"]))
    be_node(monkeypatch, N2)
    assert [line.number for line in lines if line.is_foreign()] == numbers


@pytest.mark.parametrize(
    ("state", "result", "command"),
    [
        ("active", "success", ""),
        ("active", "exit-code", "systemctl reload web.service"),
        *((state, "success", "hbmgr restart web") for state in ("inactive", "failed", "activating")),
    ],
)
def test_only_a_successful_reload_of_an_active_unit_tries_the_settings(tmp_path, state, result, command):
    (tmp_path / "conf").touch()
    shown = (
        f"ActiveEnterTimestampMonotonic=1\nStateChangeTimestampMonotonic={time.monotonic_ns() // 1000}\n"
        f"ActiveState={state}\nReloadResult={result}\nCanReload=yes\n"
    )
    reader = unit_reader(parse_properties(shown), "web.service", ())
    note = untried_note("web", "n1", [f"{tmp_path}/conf"], [reader])
    assert note.endswith(f"on n1: {command}") if command else note == ""


def test_reload_of_another_program_tries_nothing(tmp_path):
    (tmp_path / "conf").touch()
    readers = [Reader(0, [str(tmp_path)], "reload one"), Reader(time.time(), ["/etc/other"], "reload other")]
    assert untried_note("web", "n1", [f"{tmp_path}/conf"], readers).endswith(": reload one")
