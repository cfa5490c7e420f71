"""svcmgr and svcmon as a user calls them: texts, exit codes, links, kept statuses."""

import json
import os
import shutil
import socketserver
import subprocess
import sys
import threading
import time

import pytest

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.core.reporting.agent_json import monitored_document
from opensvc_hb.daemon.configuration.settings import read_settings
from tests.unit.agent_site import BASE, FS, HEARTBEAT, write_script

pytestmark = pytest.mark.slow


def call(site, argv, **variables):
    environment = {**os.environ, **site.variables, **variables}
    return subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=60, check=False)


def svcmgr(site, *arguments):
    return call(site, [sys.executable, "-m", "opensvc_hb.cli.svcmgr", *arguments])


def svcmon(site, *arguments):
    return call(site, [sys.executable, "-m", "opensvc_hb.cli.svcmon", *arguments])


def test_copied_service_file_does_not_block_start_of_original_at_boot(site):
    launcher = write_script(site.top / "launcher", "#!/bin/sh\nexit 0\n")
    text = f"{BASE}autostart_node = n1\n[app#1]\nscript = {launcher}\nstart = 1\n"
    site.root.var.mkdir(parents=True, exist_ok=True)
    site.service("web", text)
    assert svcmgr(site, "-s", "web", "start").returncode == 0
    site.service("a-copy", text)
    shutil.rmtree(site.root.run)  # as a boot does
    refused = svcmgr(site, "-s", "a-copy", "boot")
    assert refused.returncode == 1
    assert "web goes on as ever; a-copy is not started again" in refused.stderr
    assert svcmgr(site, "-s", "web", "boot").returncode == 0


@pytest.mark.parametrize(
    ("action", "message"),
    [
        ("start", "launcher start timed out after 1 s"),
        ("stop", "has not ended in its time (stop_timeout): killed"),
        ("stopapp", "has not ended in its time (stop_timeout): killed"),
    ],
)
def test_manual_service_action_kills_processes_that_exceed_its_time_limit(site, action, message):
    launcher = write_script(site.top / "launcher", "#!/bin/sh\nexec sleep 300\n")
    keywords = f"script = {launcher}\nstart = 1\nstop = 1\n"
    site.service("web", f"{BASE}start_timeout = 1\nstop_timeout = 1\n[app#1]\n{keywords}")
    done = svcmgr(site, "-s", "web", action)
    assert done.returncode == 1
    assert message in done.stderr


def test_status_exit_code_is_sum_of_codes_of_selected_services(site, call_svcmgr):
    site.service("down", BASE.replace("n1 n2", "n1") + FS)
    site.service("warn", BASE + FS)
    results = [call_svcmgr("-s", name, "status") for name in ("down", "warn", "down,warn")]
    assert [(done.returncode, done.stdout) for done in results] == [(1, ""), (2, ""), (3, "")]


@pytest.mark.parametrize(
    "arguments",
    [
        ["-s", "svc", "print", "status"],
        ["print_status", "-s", "svc"],
        ["print", "--service=svc", "status"],
        ["--service", "svc", "print_status", "--refresh"],
        ["print", "status"],
    ],
)
def test_option_order_and_action_spelling_do_not_change_output(site, call_svcmgr, arguments):
    site.service("svc", BASE.replace("n1 n2", "n1") + FS)
    done = call_svcmgr(*arguments)
    assert done.returncode == 0
    assert done.stdout.splitlines()[0] == "svc"
    assert done.stdout.splitlines()[3] == "|  '- fs#1           .... down     fake up"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["-s", "svc"], "Missing action"),
        (["-s", "svc", "foo"], "unsupported action"),
        (["-s", "svc", "start", "foo"], "unsupported action"),
        (["-s", "svc", "print", "statsu"], "unsupported action; did you mean: print status"),
        (["--nosuchoption", "print", "status"], "no such option: --nosuchoption"),
        (["-s", "svc", "start", "--waitlock", "soon"], "invalid number of seconds: 'soon'"),
        (["start"], "no service given: use -s SVC[,SVC]"),
        (["-s"], "-s option requires an argument"),
    ],
)
def test_usage_error_exits_with_code_2(site, call_svcmgr, arguments, error):
    site.service("svc", BASE + FS)
    done = call_svcmgr(*arguments)
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr == f"Usage: svcmgr [options] command\n\nsvcmgr: error: {error}\n"


def test_unknown_service_name_fails_command_but_other_services_are_still_processed(site):
    site.service("svc", BASE + FS)
    done = svcmgr(site, "-s", "nosuch,svc", "print", "status")
    assert (done.returncode, done.stderr) == (1, "nosuch: service does not exist\n")
    assert done.stdout.startswith("svc\n")


def test_invalid_service_file_fails_every_action_with_file_and_line(site):
    site.service("svc", BASE + FS + "subset = a\n b\n")
    what = "'a' goes on in the next line with 'b': is that line indented by mistake?"
    line = f"{site.root.etc}/svc.env:7: fs#1.subset: {what}\n"
    for action in ("start", "print_status", "validate_config"):
        done = svcmgr(site, "-s", "svc", action)
        assert (done.returncode, done.stderr) == (1, line)
    done = svcmon(site)
    assert (done.returncode, done.stderr) == (1, line)


def test_action_on_service_not_configured_for_this_node_prints_error_and_exits_1(site):
    site.service("svc", BASE.replace("n1 n2", "n3 n4"))
    done = svcmgr(site, "-s", "svc", "start")
    assert done.returncode == 1
    assert done.stderr[8:] == " ERROR   SVC         service svc not managed here\n"


def test_command_run_through_service_symlink_acts_on_that_service(site, tmp_path):
    site.service("web.example.com", BASE + HEARTBEAT + FS)
    program = write_script(
        tmp_path / "svcmgr",
        f"#!{sys.executable}\nimport sys\nfrom opensvc_hb.cli.svcmgr import main\nsys.exit(main())\n",
    )
    for name in ("web.example.com", "web.example.com.cluster"):
        (site.root.etc / name).symlink_to(program)
    refused = call(site, [str(site.root.etc / "web.example.com"), "start"])
    assert (refused.returncode, "the --cluster option circumvent" in refused.stderr) == (1, True)
    started = call(site, [str(site.root.etc / "web.example.com.cluster"), "start"])
    assert (started.returncode, site.journal) == (0, ["start fs#1"])
    usage = call(site, [str(site.root.etc / "web.example.com"), "foo"])
    assert usage.stderr.endswith("web.example.com: error: unsupported action\n")


def test_freeze_thaw_and_frozen_commands_report_through_exit_code(site, call_svcmgr):
    site.service("svc", BASE + FS)
    actions = ("freeze", "frozen", "start", "thaw", "frozen")
    assert [call_svcmgr("-s", "svc", action).returncode for action in actions] == [0, 1, 1, 0, 0]


def test_unwritable_directory_gives_one_line_error_and_exit_code_1(site):
    site.service("svc", BASE + FS)
    (site.top / "var").write_text("")
    done = svcmgr(site, "-s", "svc", "freeze")
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr == f"svc: freeze: {site.root.var}: Not a directory\n"
    shutil.rmtree(site.top / "run", ignore_errors=True)
    (site.top / "run").write_text("")
    assert "'start' not begun" in svcmgr(site, "-s", "svc", "start").stderr


def test_invalid_node_conf_gives_one_line_error(site):
    site.root.etc.mkdir(parents=True, exist_ok=True)
    (site.root.etc / "node.conf").write_text("[node]\nhost_mode = NOWHERE\n")
    done = svcmgr(site, "print", "node")
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1)
    assert done.stderr.startswith(f"{site.root.etc}/node.conf:2: node.host_mode: 'NOWHERE' is not allowed")


@pytest.mark.parametrize("unbuffered", ["1", ""], ids=["at once", "at the end"])
def test_write_error_on_stdout_gives_one_line_error(site, unbuffered):
    for module in ("svcmgr", "svcmon"):
        argv = f"{sys.executable} -m opensvc_hb.cli.{module} --help > /dev/full"
        done = call(site, ["sh", "-c", argv], PYTHONUNBUFFERED=unbuffered)
        assert (done.returncode, done.stderr) == (
            1,
            f"{module}: output cannot be written: No space left on device\n",
        )


def test_command_with_closed_stdout_still_performs_its_action(site):
    site.service("svc", BASE + FS)
    words = f"{sys.executable} -m opensvc_hb.cli.svcmgr -s svc"
    done = call(site, ["sh", "-c", f"{words} print status >&-; {words} frozen 2>&-"])
    assert done.stderr == ""


def test_print_config_shows_file_and_get_shows_one_keyword(site, call_svcmgr):
    site.service("svc", BASE + FS)
    assert call_svcmgr("-s", "svc", "print", "config").stdout == (site.root.etc / "svc.env").read_text()
    assert call_svcmgr("-s", "svc", "get", "--param", "DEFAULT.nodes").stdout == "n1 n2\n"
    assert call_svcmgr("-s", "svc", "get").stderr == "no parameter. set --param\n"
    done = call_svcmgr("-s", "svc", "get", "--param", "fs#1.nosuch")
    assert (done.returncode, done.stderr) == (1, "option 'nosuch' not found in section 'fs#1'\n")


def test_json_status_prints_one_line_and_format_json_prints_indented(site):
    site.service("svc", BASE + FS)
    line = svcmgr(site, "-s", "svc", "json", "status")
    assert line.stdout.count("\n") == 1
    assert json.loads(line.stdout)["resources"]["sync#i0"]["log"] == "# passive node needs update\n"
    document = svcmgr(site, "-s", "svc", "print", "status", "--format", "json")
    assert document.stdout.startswith('{\n    "svc": {\n        "app": "n/a",\n        "avail": "down",\n')
    assert (
        json.loads(document.stdout)["svc"]["resources"]["sync#i0"]["log"]
        == "warn: passive node needs update\n"
    )
    assert document.stderr == ""


def test_keyword_listing_has_description_for_every_keyword(site):
    done = svcmgr(site, "print", "config", "keywords")
    assert done.returncode == 0
    assert "[hb#N] type = openha" in done.stdout
    assert "    nodes                Nodes that may run the service, the primary first; " in done.stdout


def test_node_conf_setting_selects_status_style_of_opensvc_1_8(site):
    site.service("svc", BASE + FS)
    (site.root.etc / "node.conf").write_text("[node]\nstatus_look = 1.8\n")
    assert svcmgr(site, "-s", "svc", "print", "status").stdout == (
        "svc\n"
        "overall                   warn       \n"
        "|- avail                  down       \n"
        "|  '- fs#1           .... down       fake up\n"
        "'- accessory                         \n"
        "   '- sync#i0        .... warn       rsync svc config to drpnodes, nodes\n"
        "\x1b[000m                                     warn: passive node needs update\n"
    )
    assert svcmon(site).stdout == (
        "        app        type topology container | frozen disabled | avail      overall    \n"
        "        -----------------------------------+-----------------+-----------------------\n"
        "svc                DEV  failover -         | no     no       | down       warn      \n"
    )


HEAD = (
    "service service container container ip        disk       fs         share      app        hb"
    "        sync      avail      overall          \n"
    "name    type    type      status    status    status     status     status     status     status"
    "    status    status     status     frozen\n"
    "------- ------- --------- --------- ------    ------     ------     ------     ------     ------"
    "    ------    ------     -------    ------\n"
)


def table_row(name, fs, hb, sync, avail, overall, frozen=False):
    return (
        f"{name:<7} DEV     hosted    n/a       n/a       n/a        {fs:<10} n/a        n/a        "
        f"{hb:<9} {sync:<9} {avail:<10} {overall:<10} {frozen!s:<6}\n"
    )


def test_svcmon_probes_services_itself_when_daemon_is_not_running(site):
    site.service("b", BASE + FS)
    site.service("a", BASE.replace("n1 n2", "n1") + FS.replace("FILE:up", "FILE:a"))
    (site.top / "up").touch()
    a = table_row("a", "down", "n/a", "n/a", "down", "down")
    b = table_row("b", "up", "n/a", "down", "up", "warn")
    assert svcmon(site).stdout == HEAD + a + b
    done = svcmon(site, "--service=b,nosuch,a")
    assert (done.returncode, done.stdout, done.stderr) == (
        1,
        HEAD + b + a,
        "nosuch: service does not exist\n",
    )
    assert svcmon(site, "--service", "a", "--verbose").stdout.startswith("a\noverall ")


@pytest.fixture
def daemon(site):
    """A daemon that answers what the test puts into `answers`, and notes the requests."""
    answers, requests = {}, []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                request = json.loads(line)
                requests.append(request["request"])
                answer = {"version": 1, **answers.get(request["request"], {"ok": False, "error": "unknown"})}
                self.wfile.write(json.dumps(answer).encode() + b"\n")

    site.root.run.mkdir(parents=True)
    with socketserver.ThreadingUnixStreamServer(str(site.root.socket), Handler) as server:
        server.daemon_threads = True
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield answers, requests
        server.shutdown()
        thread.join()


def kept(site, name, age_s, **changes):
    status = EmbeddedAgent(site.root, site.node, site.loader).status(name)
    document = {**monitored_document(status), "mtime": time.time(), **changes}
    return {"age_s": age_s, "status": document}


def test_svcmon_shows_the_cached_status_with_one_request(site, daemon):
    answers, requests = daemon
    site.service("svc", BASE + HEARTBEAT + FS)
    result = kept(site, "svc", 5.0, fs="up", hb="up", sync="n/a", avail="up", overall="up")
    answers["statuses"] = {"ok": True, "services": {"svc": result}}
    assert svcmon(site).stdout == HEAD + table_row("svc", "up", "up", "n/a", "up", "up")
    assert requests == ["statuses"]


def test_service_is_found_by_its_file_name_and_by_its_name_in_the_cluster(site, daemon):
    answers, requests = daemon
    site.service("svc", BASE + HEARTBEAT + "name = web\n" + FS)
    answers["instances"] = {
        "ok": True,
        "instances": {"web": {"state": "STARTED", "status": "up", "service": "svc"}},
    }
    document = json.loads(svcmon(site, "--refresh", "--format", "json").stdout)["svc"]
    assert (document["hb"], set(requests)) == ("up", {"instances"})


@pytest.mark.parametrize(
    "why",
    ["old", "old by conf.d", "unknown", "changed file", "refresh", "other service", "action", "half done"],
)
def test_svcmon_probes_service_again_if_cached_status_is_stale(site, daemon, why):
    answers, _ = daemon
    site.service("svc", BASE + FS)
    result = kept(site, "svc", 5.0, fs="up", avail="up")
    if why == "old":
        (site.root.hb).mkdir()
        (site.root.hb / "hb.conf").write_text("[hb]\nstatus_max_age = 4\n")
    if why == "old by conf.d":
        (site.root.hb / "conf.d").mkdir(parents=True)
        (site.root.hb / "hb.conf").write_text("[hb]\nstatus_max_age = 60\n")
        (site.root.hb / "conf.d/a.conf").write_text("[hb]\nstatus_max_age = 50\n")
        (site.root.hb / "conf.d/b.conf").write_text("[hb]\nstatus_max_age = 4\nmax_parallel = 2\n")
        assert read_settings(site.root.hb).status_max_age_s == 4
    if why == "unknown":
        result["status"]["unknown"] = ["fs#1"]
    if why == "changed file":
        later = time.time() + 5
        os.utime(site.root.etc / "svc.env", (later, later))
    if why == "action":
        with service_lock(site.root, "svc", action="stop"):
            pass
    if why == "half done":
        result["status"]["in_hand"] = True
    name = "other" if why == "other service" else "svc"
    answers["statuses"] = {"ok": True, "services": {name: result}}
    shown = svcmon(site, *(["--refresh"] if why == "refresh" else []))
    assert shown.stdout == HEAD + table_row("svc", "down", "n/a", "warn", "down", "warn")


def test_svcmon_shows_cached_status_during_action_or_after_sync(site, daemon):
    answers, _ = daemon
    site.service("svc", BASE + FS)
    answers["statuses"] = {"ok": True, "services": {"svc": kept(site, "svc", 5.0, fs="up", avail="up")}}
    with service_lock(site.root, "svc", action="start"):
        assert " up " in svcmon(site).stdout
    with service_lock(site.root, "svc", action="syncnodes"):
        pass
    assert " up " in svcmon(site).stdout


def test_svcmon_imports_no_heavy_module_for_cached_status(site, daemon):
    answers, _ = daemon
    site.service("svc", BASE + HEARTBEAT + FS)
    answers["statuses"] = {"ok": True, "services": {"svc": kept(site, "svc", 5.0)}}
    answers["instances"] = {"ok": True, "instances": {}}
    heavy = "psutil docker requests cryptography subprocess asyncio logging argparse datetime dataclasses"
    code = (
        "import sys\nfrom opensvc_hb.cli.svcmon import main\nmain([])\n"
        f"print(sorted(set({heavy.split()}) & set(sys.modules)), file=sys.stderr)\n"
    )
    assert call(site, [sys.executable, "-c", code]).stderr == "[]\n"


@pytest.mark.parametrize(
    "words", [["--rid", ""], ["--rid", "fs#1,"], ["--tags", " "], ["-s", ""], ["-s", "svc,,svc"]]
)
def test_empty_service_name_is_refused_instead_of_selecting_all_services(site, call_svcmgr, words):
    """It is a variable of a shell that is not set, most often."""
    site.service("svc", BASE + FS)
    selection = [] if "-s" in words else ["-s", "svc"]
    done = call_svcmgr(*selection, *words, "stop")
    assert (done.returncode, site.journal) == (2, [])
    assert "empty" in done.stderr


def test_no_service_is_touched_when_one_given_name_is_unknown(site):
    site.service("svc", BASE + FS)
    done = svcmgr(site, "-s", "svc, nosuch", "start")
    assert (done.returncode, site.journal) == (1, [])
    assert done.stderr == "nosuch: service does not exist\nsvcmgr: nothing was done\n"
    assert svcmgr(site, "-s", " svc ", "start").returncode == 0
