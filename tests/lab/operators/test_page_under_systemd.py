"""`hbmgr web enable` on two nodes with systemd and the packages, and Chromium on a third machine.

WEB_PICTURES=FOLDER keeps the pictures.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from opensvc_hb.linux.libc import libc
from tests.browser import running_browser
from tests.lab.server_site import Site
from tests.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]

CLONE_NEWNET = 0x40000000
SECRETS = "/etc/opensvc/hb/web"
ORIGIN = "by the web page (192.0.2.100)"
UNIT = "[Service]\nExecStartPre=/bin/sh -c 'sleep 2; test ! -e /broken'\nExecStart=/bin/sleep infinity\n"
SERVICE = """\
[DEFAULT]
nodes = n1 n2
service_type = PRD
monitor_action = freezestop
[hb#0]
type = OpenHA
[ip#1]
ipname = 192.0.2.10
ipdev = eth0
netmask = 24
[app#1]
unit = shop
"""
# Sends requests to the daemon with the user and the groups that the page's process has.
AS_THE_PAGE = """
import json, os, sys
from opensvc_hb.client import request
facts = dict(line.split(":", 1) for line in open(f"/proc/{sys.argv[1]}/status"))
os.setgroups([int(group) for group in facts["Groups"].split()])
os.setgid(int(facts["Gid"].split()[0]))
os.setuid(int(facts["Uid"].split()[0]))
print(request("/run/opensvc/hb.sock", json.loads(sys.argv[2])).get("code"))
"""
PAGE_PID = "systemctl show --value --property MainPID opensvc-hb-web"
FITS_WIDTH = "[document.documentElement, ...document.querySelectorAll('code, dialog')].every("
FITS_WIDTH += "(each) => each.scrollWidth <= each.clientWidth)"


@contextlib.contextmanager
def in_network_of(node):
    with open(f"/proc/{node.pid}/ns/net") as other, open("/proc/thread-self/ns/net") as own:
        assert libc().setns(other.fileno(), CLONE_NEWNET) == 0
        try:
            yield
        finally:
            assert libc().setns(own.fileno(), CLONE_NEWNET) == 0


@pytest.fixture(scope="module")
def site():
    if os.geteuid() != 0:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("the lab needs root")
    with Site() as site:
        folder = Path(tempfile.mkdtemp(prefix="opensvc-hb-lab-", dir="/var/tmp"))
        site.callback(shutil.rmtree, folder)
        site.boot(folder, [])
        n1 = site.nodes[0]
        n1.run("hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb --timeout 10", n1.wait_limit_s)
        for node in site.nodes:
            node.wait_limit_s = 90.0
            (node.system.root / "etc/systemd/system/shop.service").write_text(UNIT)
            (node.system.root / "etc/opensvc/shop.env").write_text(SERVICE)
            node.run("systemctl daemon-reload; hbmgr reload")
        n1.wait_for(lambda: set(n1.known_states("shop").values()) == {"FROZEN_STOP"}, "both nodes know shop")
        n1.run("hbmgr on shop")
        yield site


@pytest.fixture
def nodes(site):
    """Both nodes, with the service on n1."""
    n1, n2 = site.nodes
    n2.run("rm -f /broken")
    n1.wait_for(lambda: n1.shell("hbmgr online n1; hbmgr retry shop").status == 0, "the service is sound")
    n1.run("hbmgr switch shop --to n1")
    return n1, n2


@pytest.fixture
def browser(site):
    with in_network_of(site.client), running_browser("192.0.2") as running:
        yield running


@pytest.fixture
def picture(browser, tmp_path):
    return lambda name: browser.save_picture(Path(os.environ.get("WEB_PICTURES", tmp_path), f"{name}.png"))


def password_of(node):
    return node.status(f"cat {SECRETS}/password")


def url_of(node):
    return f"https://admin:{password_of(node)}@{node.name}:8480/"


def history_of(node):
    return node.status("hbmgr events --last 0 --format json")


def runs_shop(node):
    has_address = "192.0.2.10/" in node.status("ip address")
    assert has_address == (node.status("systemctl is-active shop") == "active")
    return has_address


def http_status(site, node, password, port=8480):
    """Ask as a client that trusts only the node's certificate."""
    certificate = node.status(f"sed '/END CERTIFICATE/q' {SECRETS}/certificate.pem")
    (site.client.system.root / "trusted.pem").write_text(certificate)
    options = f"--cacert /trusted.pem --user any:{password} --output /dev/null --write-out '%{{http_code}}'"
    return site.client.status(f"curl --silent {options} https://{node.name}:{port}/")


def daemon_code(node, /, **request):
    return int(node.run(f"python3 -c {shlex.quote(AS_THE_PAGE)} $({PAGE_PID}) '{json.dumps(request)}'"))


def press(browser, selector):
    """Press a button, and return the question with what will happen."""
    wait_for(lambda: browser.text(selector), f"the page has {selector}")
    browser.click(selector)
    wait_for(lambda: browser.text("#order-confirm"), "the page asks")
    return browser.text("#order")


def agree(browser, on_progress=bool):
    """Agree, and return the class and the text of the result."""
    browser.click("#order-confirm")

    def result():
        on_progress(browser.text("#order-state"))
        return browser.value("one('#order-state').className")

    outcome = wait_for(result, "the order has ended"), browser.text("#order-state")
    print(outcome)
    return outcome


def order_by_script(browser, credentials="same-origin"):
    """Send what the button of a switch sends; return the HTTP status."""
    body = json.dumps({"button": "switch", "service": "shop", "node": "n2"})
    headers = {"Content-Type": "application/json"}
    options = json.dumps({"method": "POST", "headers": headers, "body": body, "credentials": credentials})
    return browser.value(f"fetch(location.origin + '/order', {options}).then((answer) => answer.status)")


def test_browser_switches_a_service_and_the_history_names_the_page(nodes, browser, picture):
    n1, n2 = nodes
    n1.run("hbmgr web enable --buttons")
    browser.open(url_of(n1))
    order_count = history_of(n1).count(ORIGIN)
    switch = "#service-shop [data-button=switch]"
    assert "shop stops on n1, and then starts on n2" in press(browser, switch)
    picture("question")
    browser.click("#order-close")
    picture("buttons")
    assert (runs_shop(n1), history_of(n1).count(ORIGIN)) == (True, order_count)
    press(browser, switch)
    texts = []
    assert agree(browser, texts.append) == ("good", "shop: STARTED on n2")
    assert any(text.startswith("In progress. shop: ") for text in texts)
    assert (runs_shop(n1), runs_shop(n2)) == (False, True)
    assert f"switch {ORIGIN}" in history_of(n1)

    browser.open(url_of(n1), 360, 740)
    press(browser, f"{switch}[data-node=n1]")
    picture("phone-question")
    assert browser.value(FITS_WIDTH)
    assert agree(browser) == ("good", "shop: STARTED on n1")
    assert (runs_shop(n1), runs_shop(n2)) == (True, False)
    assert ORIGIN in " ".join(n2.run("hbmgr events shop").split())  # a long row is wrapped


def test_browser_sets_standby_and_online_and_shows_a_refusal(nodes, browser, picture):
    n1, n2 = nodes
    n1.run("hbmgr web enable --buttons")
    browser.open(url_of(n2), 360, 740)
    assert "their clients wait: shop" in press(browser, "[data-button=standby][data-node=n1]")
    assert agree(browser)[0] == "good"
    assert (runs_shop(n1), runs_shop(n2)) == (False, True)
    assert f"standby of n1 {ORIGIN}" in history_of(n2)
    browser.click("#order-close")
    press(browser, "[data-button=standby][data-node=n2]")
    level, text = agree(browser)
    picture("phone-refusal")
    assert (level, "shop would run nowhere" in text, runs_shop(n2)) == ("bad", True, True)
    browser.click("#order-close")
    press(browser, "[data-button=online]")
    assert agree(browser) == ("good", "n1 is online")

    def outcomes():
        browser.open(f"{url_of(n2)}report")
        return browser.value(
            "[...one('table:last-of-type').rows].slice(-3).map((row) => row.lastChild.innerText)"
        )

    wait_for(
        lambda: [text.split()[0] for text in outcomes()] == ["done", "refused", "done"], "the report has them"
    )
    picture("report-orders")


def test_retry_is_red_without_the_repair_and_ends_the_alarm_after_it(nodes, browser, picture):
    n1, n2 = nodes
    n1.run("hbmgr web enable --buttons")
    n2.run("touch /broken")
    browser.open(url_of(n1), 360, 740)
    for button in ("#service-shop [data-button=switch]", "#alarms [data-button=retry]"):
        press(browser, button)
        level, text = agree(browser)
        picture("failed-switch")
        assert (level, "its start failed on n2" in text, browser.value(FITS_WIDTH)) == ("bad", True, True)
        assert not re.search(r"\bt?here\b|next try", text)
        assert text.count("start failed on n2") == 1
        browser.click("#order-close")
        n1.wait_state("shop", "STARTED")
    n2.run("rm /broken")
    assert "Only a start on n2 can prove the repair" in press(browser, "#alarms [data-button=retry]")
    picture("retry")
    assert agree(browser) == ("good", "shop: STARTED on n2")
    wait_for(lambda: "failed" not in browser.text("#alarms"), "the alarm has ended")
    assert browser.text("#moves").count("failed move") == 2


def test_retry_is_red_while_the_failed_node_is_in_maintenance_mode(nodes, browser, picture):
    n1, n2 = nodes
    n1.run("hbmgr web enable --buttons")
    n2.run("touch /broken")
    assert n1.shell("hbmgr switch shop", 120).status == 1
    n1.wait_state("shop", "STARTED")
    n2.run("rm /broken; hbmgr standby")
    browser.open(url_of(n1))
    press(browser, "#service-shop [data-button=retry]")
    level, text = agree(browser)
    picture("retry-in-maintenance")
    assert (level, text.endswith("hbmgr online n2"), runs_shop(n1)) == ("bad", True, True)
    n1.run("hbmgr online n2 && hbmgr retry shop && hbmgr switch shop --to n2")
    browser.open(f"{url_of(n1)}report")
    picture("report-failed-switch")
    assert "without an order" not in browser.text("body")


def test_both_pages_count_a_crash_and_a_cable_that_flaps_is_the_headline(nodes, browser, picture):
    n1, n2 = nodes
    n1.run("hbmgr web enable")

    def failure_count():
        note = re.search(r"after a failure (once|\d+)", browser.text("#alarms"))
        return int(note[1].replace("once", "1")) if note else 0

    browser.open(url_of(n2))
    count = failure_count()
    n1.run("systemctl kill --signal KILL shop")
    for node in (n2, n1):
        browser.open(url_of(node))
        wait_for(lambda: failure_count() == count + 1, "the note has counted the crash")
    picture("failure-note")
    assert browser.text("#verdict h1") != "All is well"

    def is_shown_after_a_gap():
        n2.set_cable(is_connected=False)
        n1.wait_for(lambda: _network_silence_s(n1) > 6, "the cable has been away for most of the timeout")
        n2.set_cable(is_connected=True)
        n1.wait_for(lambda: _network_silence_s(n1) < 3, "the cable is back")
        return "are lost again and again" in browser.text("#verdict h1")

    assert any(is_shown_after_a_gap() for _ in range(10))
    picture("flapping")
    n1.wait_for(lambda: "lost again" not in n1.status("hbmgr status"), "the alarm has ended")


def _network_silence_s(node):
    links = json.loads(node.run("hbmgr links --format json"))
    return max(link["age_s"] for link in links if link["role"] == "listener" and link["device"] == "eth0")


def test_alarm_of_the_resource_monitor_has_the_button_unfreeze(nodes, browser, picture):
    n1, n2 = nodes
    n1.run("hbmgr web enable --buttons")
    browser.open(url_of(n1))  # logs in
    browser.open(url_of(n2))

    def crash_until_frozen():
        n1.shell("systemctl kill --signal KILL shop")
        return n1.known_states("shop")["n1"] == "FROZEN_STOP"

    n1.wait_for(crash_until_frozen, "the monitor has frozen the service")
    n2.wait_state("shop", "STARTED")
    wait_for(lambda: browser.text("#alarms a") == "Unfreeze shop on the page of n1", "the alarm has a link")
    browser.click("#alarms a")
    assert "n1 may run shop again" in press(browser, "[data-button=unfreeze]")
    picture("unfreeze")
    assert agree(browser)[0] == "good"
    n1.wait_state("shop", "STOPPED")


def test_alarm_is_on_both_pages_and_is_dismissed_by_the_link_to_its_node(nodes, browser):
    n1, n2 = nodes
    n1.run("hbmgr web enable --buttons --listen 0.0.0.0:8480")
    n1.run("sed -i s/:8480/:8443/ /etc/default/opensvc-hb-web; systemctl restart opensvc-hb-web")
    n1.run("kill -KILL $(systemctl show --value --property MainPID opensvc-hb)")
    n2.wait("hbmgr status --format json", "https://n1:8443/")
    browser.open(url_of(n1).replace("8480", "8443"))  # logs in
    browser.open(url_of(n2))
    wait_for(lambda: "daemon on n1 crashed" in browser.text("#alarms"), "the page of n2 has the alarm")
    browser.click("#alarms a")
    assert "daemon on n1 crashed" in press(browser, "[data-button=dismiss]")
    assert (browser.value("location.host"), agree(browser)[0]) == ("n1:8443", "good")
    wait_for(lambda: "crashed" not in browser.text("#alarms"), "the alarm has left the page of n1")
    browser.open(url_of(n2))
    wait_for(lambda: "crashed" not in browser.text("#alarms"), "the alarm has left the page of n2")
    assert f"dismiss {ORIGIN}" in history_of(n1)

    n2.run("kill -KILL $(systemctl show --value --property MainPID opensvc-hb)")
    assert "daemon on n2 crashed" in press(browser, "[data-button=dismiss]")
    assert agree(browser)[0] == "good"
    browser.click("#order-close")
    browser.click("#others a")
    wait_for(lambda: browser.value("location.host") == "n1:8443", "the link leads to the page of n1")
    wait_for(lambda: "crashed" not in browser.text("#alarms"), "the alarm of n2 has left the page of n1")


def test_page_says_when_the_browser_no_longer_accepts_its_certificate(site, nodes):
    """Chrome forgets an exception after a week. A new certificate has the same effect at once."""
    n1, _ = nodes
    n1.run("hbmgr web enable")
    with in_network_of(site.client), running_browser("192.0.2", trusts_all=False) as browser:
        browser.open(url_of(n1))
        assert "ERR_CERT_AUTHORITY_INVALID" in browser.text("body")
        browser.click("#details-button")
        browser.click("#proceed-link")
        wait_for(lambda: browser.text("#service-shop"), "the page is shown")
        n1.run(f"rm {SECRETS}/certificate.pem; hbmgr web enable")
        shown = browser.text("#lost h1")
        wait_for(lambda: browser.text("#lost h1") != shown, "the page has tried the new server")
        assert "exception for the certificate: reload" in browser.text("#lost p")


class OtherSite(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b'<form method="POST" action="https://n1:8480/order"><button>Go</button></form>')


def test_browser_is_refused_without_password_from_other_origin_and_without_buttons(site, nodes, browser):
    n1, _ = nodes
    n1.run("hbmgr web enable --buttons")
    orders = history_of(n1).count(ORIGIN)
    browser.open(url_of(n1))
    assert order_by_script(browser, credentials="omit") == 401

    with ThreadingHTTPServer(("127.0.0.1", 0), OtherSite) as other:
        threading.Thread(target=other.serve_forever, daemon=True).start()
        browser.open(f"http://127.0.0.1:{other.server_port}/")
        other.shutdown()
    browser.click("button")
    wait_for(lambda: "only from its own page" in browser.text("body"), "the other site's form is refused")
    assert daemon_code(n1, request="confirm-dead", node="n2", reason="none") == 5
    assert daemon_code(n1, request="command", verb="switch", services=["shop"], force=True) == 5

    n1.run("hbmgr web enable")
    browser.open(url_of(n1))
    assert browser.text("#service-shop")
    assert not browser.value("one('[data-button]')")
    assert order_by_script(browser) == 403
    assert daemon_code(n1, request="page-order", button="standby", node="n1", visitor="::1") == 5
    assert (runs_shop(n1), history_of(n1).count(ORIGIN)) == (True, orders)


def test_one_command_serves_all_nodes_can_be_repeated_and_is_undone_by_disable(site, nodes):
    n1, n2 = nodes
    n1.run("hbmgr web disable; hbmgr web disable; hbmgr web enable --dry-run")
    assert [node.status(PAGE_PID) for node in nodes] == ["0", "0"]
    output = n1.run("hbmgr web enable")
    password = password_of(n1)
    assert ("https://192.0.2.2:8480/" in output, password in output) == (True, False)
    assert [http_status(site, node, password) for node in nodes] == ["200", "200"]
    assert http_status(site, n2, "wrong") == "401"
    pids = [node.status(PAGE_PID) for node in nodes]
    assert "Nothing to change" in n2.run("hbmgr web enable")
    assert [node.status(PAGE_PID) for node in nodes] == pids
    assert password in n2.run("script --quiet --command 'hbmgr web enable --yes' /dev/null")

    n2.run("systemd-run --unit other python3 -m http.server 8481")
    n2.wait("ss --listening --tcp --numeric", ":8481")
    refused = n1.shell("hbmgr web enable --listen 0.0.0.0:8481 --new-password", 180)
    print(refused)
    n2.run("systemctl stop other")
    assert (refused.status != 0, "Address already in use" in refused.err) == (True, True)
    for node in nodes:
        node.wait_for(lambda node=node: http_status(site, node, password) == "200", "the old page is back")

    n1.run("hbmgr web disable")
    for node in nodes:
        assert http_status(site, node, password) == "000"
        assert node.status("systemctl is-enabled opensvc-hb-web") == "disabled"


def test_node_that_is_down_is_left_out_and_gets_the_new_password_later(site, nodes):
    n1, n2 = nodes
    n1.run("hbmgr web enable")
    old_password = password_of(n1)
    n2.kill()
    result = n1.shell("hbmgr web enable --buttons --new-password", 120)
    print(result)
    n2.power_on()
    assert (result.status, "repeat: hbmgr web enable --buttons" in result.err) == (9, True)
    n2.wait_for(lambda: http_status(site, n2, old_password) == "200", "the boot has started the page")
    password = password_of(n1)
    n2.run("hbmgr web enable --buttons")
    assert password != old_password
    assert [http_status(site, node, password) for node in nodes] == ["200", "200"]
