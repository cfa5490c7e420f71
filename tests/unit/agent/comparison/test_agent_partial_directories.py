"""A sync sends all that certbot needs for a certificate. Of other directories, the rest is named."""

import json
import os
import shutil
import socket
import subprocess

import pytest

from opensvc_hb.linux.tracking import certbot, used_files
from tests.unit.agent.comparison.compared_nodes import nodes
from tests.waiting import LIMIT_S, wait_for

__all__ = ["nodes"]
DOMAIN = "shop.example.test"


@pytest.fixture(autouse=True)
def as_in_etc(monkeypatch):
    """The files of these tests lie in /tmp, which stands for /etc."""
    monkeypatch.setattr(used_files, "_CHANGING", used_files.re.compile("/var/"))
    for module in (certbot, used_files):
        monkeypatch.setattr(module, "other_writer", lambda _path: None)


def described_files(nodes, named, lines=""):
    """Return the files of a service whose settings name one file."""
    nodes.configure(
        f"config_paths = {nodes.write('nginx/site', f'ssl_certificate {named};').parent}\n{lines}"
    )
    return {row[2] for row in nodes.describe() if row[1] == "file"}


@pytest.mark.parametrize(
    "server", ["acme.test/directory", "acme.zerossl.com/v2/DV90", "ca/acme/acme/directory"]
)
def test_certificate_brings_its_state_and_neither_a_lock_nor_another_certificate(nodes, server):
    own = ["live/shop/fullchain.pem", "live/shop/cert.pem", "archive/shop/cert1.pem", "renewal/shop.conf"]
    own += [f"accounts/{server}/a1/regr.json", "renewal-hooks/deploy/sync", "token.ini"]
    others = ["live/n1/cert.pem", "renewal/n1.conf", "accounts/acme.test/directory/b2/regr.json"]
    for name in (*own, *others, ".certbot.lock", "archive/shop/.certbot.lock"):
        nodes.write(f"acme/{name}")
    nodes.write("acme/renewal/shop.conf", f"account = a1\ncredentials = {nodes.top}/acme/token.ini\n")
    files = described_files(nodes, nodes.top / "acme/live/shop/fullchain.pem")
    assert files == {f"{nodes.top}/nginx/site", *(f"{nodes.top}/acme/{name}" for name in own)}


@pytest.mark.parametrize(
    ("lines", "own_file", "is_named"),
    [("", None, True), ("accept_differences = */rules.db", None, False), ("", "filter/n2.key", False)],
)
def test_rest_of_a_directory_is_named_if_the_spare_has_only_what_was_sent(nodes, lines, own_file, is_named):
    rest = nodes.write("filter/rules.db")
    log = nodes.write("filter/run.log")
    described_files(nodes, nodes.write("filter/key.pem"), lines)
    rest.unlink()
    log.unlink()
    if own_file is not None:
        nodes.write(own_file)
    warnings = nodes.compare().get("warnings", "")
    assert (f"{rest} is missing" in warnings) == is_named
    assert str(log) not in warnings


def is_open(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def authority(tmp_path):
    """Yield the URL and the certificate of an ACME server on loopback that accepts each challenge."""
    key = tmp_path / "ca.key"
    certificate = tmp_path / "ca.crt"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*request.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    settings = {"listenAddress": f"127.0.0.1:{port}", "certificate": str(certificate), "privateKey": str(key)}
    (tmp_path / "pebble.json").write_text(json.dumps({"pebble": settings}))
    variables = {"PEBBLE_VA_ALWAYS_VALID": "1", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    argv = [shutil.which("pebble"), "-config", tmp_path / "pebble.json"]
    with subprocess.Popen(argv, env=variables, stdout=subprocess.DEVNULL) as pebble:
        try:
            wait_for(lambda: is_open(port), "pebble listens")
            yield f"https://127.0.0.1:{port}/dir", certificate
        finally:
            pebble.kill()


@pytest.mark.nightly
@pytest.mark.skipif(
    not (shutil.which("certbot") and shutil.which("pebble")), reason="needs certbot and pebble"
)
def test_real_certbot_renews_with_only_the_files_that_are_sent(nodes, authority):
    url, trusted = authority
    top = nodes.top / "acme"

    def run_certbot(*words):
        folders = ["--config-dir", top, "--work-dir", nodes.top / "work", "--logs-dir", nodes.top / "logs"]
        argv = ["certbot", *words, "--non-interactive", "--server", url, *folders]
        variables = {"PATH": os.environ["PATH"], "REQUESTS_CA_BUNDLE": str(trusted)}
        subprocess.run(argv, env=variables, check=True, timeout=4 * LIMIT_S)

    account = ["--agree-tos", "--register-unsafely-without-email"]
    run_certbot("certonly", "--manual", "--manual-auth-hook", "true", "--domain", DOMAIN, *account)
    served = top / "live" / DOMAIN / "fullchain.pem"
    first = served.read_text()
    sent = described_files(nodes, served)
    for path in list(top.rglob("*")):
        if not path.is_dir() and str(path) not in sent:
            path.unlink()
    run_certbot("renew", "--force-renewal", "--no-random-sleep-on-renew")
    assert served.read_text() != first
