"""What others run for a resource: found by the node's control groups, noted, and ended with it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from types import SimpleNamespace

import pytest
from waiting import wait_for

from opensvc_hb.linux import delegated, unit_groups
from opensvc_hb.linux.delegated import Delegated, here, text_of_unit
from opensvc_hb.linux.external_manager import NotDoneError
from opensvc_hb.linux.kernel_files import command_line
from opensvc_hb.linux.processes import Process, boottime, look_at
from opensvc_hb.linux.unit_groups import Owner

WEB, SHOP, OTHER = (letter * 64 for letter in "abc")


class Node:
    """A node with an engine of containers, and a systemd: each program is a real one, in a group of files.

    `deaf` containers go on when their engine is told to stop them, as those of an engine that is gone.
    """

    def __init__(self, top):
        self.top = top / "cgroup"
        self.run_at = str(top / "run")
        self.programs = {}
        self.told = {}
        self.shown = {}
        self.deaf = False
        self.ran = []

    def begin(self, group, **told):
        """Run a program in a group of its own."""
        program = subprocess.Popen(["sleep", "1000"])
        folder = self.top / group
        folder.mkdir(parents=True)
        (folder / "cgroup.procs").write_text(f"{program.pid}\n")
        self.programs[group], self.told[group] = program, told
        return group

    def groups(self, _parents=()):
        return frozenset(str(self.top / name) for name in self.programs)

    def runs(self):
        return sorted(name for name, program in self.programs.items() if look_at(program.pid).lives)

    def end(self, name):
        self.programs[name].kill()
        self.programs[name].wait()
        del self.programs[name]

    def run(self, argv, _limit_s):
        """Answer as docker and systemctl do."""
        self.ran.append(" ".join(argv))
        is_users = "--user" in argv
        if is_users:
            argv = [word for word in argv[argv.index("systemctl") :] if word != "--user"]
        text = ""
        if argv[1] == "inspect":
            told = self.told[f"docker-{argv[-1]}.scope"]
            labels = {"com.docker.compose.project.working_dir": told.get("place", "")}
            config = {"Image": told.get("image", "x"), "Labels": labels}
            text = json.dumps([{"Name": f"/{told.get('name', 'y')}", "Config": config}])
            text = "[]" if told.get("is_silent") else text
        elif argv[1] == "stop" and argv[0] == "docker" and not self.deaf:
            self.end(f"docker-{argv[-1]}.scope")
        elif argv[:2] == ["systemctl", "show"]:
            asked = argv[argv.index("--") + 1 :]
            blocks = [{"Id": unit, "ActiveState": "inactive", **self.shown.get(unit, {})} for unit in asked]
            text = "\n\n".join("\n".join(f"{k}={v}" for k, v in block.items()) for block in blocks)
        elif argv[:2] == ["systemctl", "stop"]:
            for group in list(self.programs):
                if os.path.basename(group) in argv and ("user@" in group) is is_users:
                    self.end(group)
        return SimpleNamespace(status=0, stdout=text, stderr="")


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A node on which nothing runs."""
    made = Node(tmp_path)
    monkeypatch.setattr(delegated, "groups", made.groups)
    processes = unit_groups.processes_of
    monkeypatch.setattr(unit_groups, "processes_of", lambda unit: processes(unit, str(made.top)))
    monkeypatch.setattr(delegated, "_others_begin", lambda *_: False)
    yield made
    for program in made.programs.values():
        program.send_signal(signal.SIGKILL)
        program.wait()


def resource(node, text="", svcname="web", units=()):
    return Delegated(node.run_at, Owner(svcname, "app#1"), node.run, lambda: text, units)


def said(node, svcname):
    return set(map(str, here(node.run_at, svcname)))


def start(node, what, **more):
    """Start a resource, which has others run something."""
    one = resource(node, **more)
    one.look()
    what()
    one.note(tuple, print)
    return one


def stop(one):
    one.end(boottime() + 5, print)


@pytest.mark.parametrize("deaf", [False, True])
def test_a_container_that_came_with_a_start_ends_with_the_stop(node, deaf):
    """Whoever asked for it may have forgotten it, and its engine may be of no help."""
    node.begin(f"docker-{OTHER}.scope")
    node.deaf = deaf
    one = start(node, lambda: node.begin(f"docker-{WEB}.scope"))
    assert f"docker update --restart=no {WEB}" in node.ran
    assert said(node, "web") == {f"container {WEB[:12]}"}
    assert here(node.run_at, "db") == ()
    stop(one)
    assert node.runs() == [f"docker-{OTHER}.scope"]
    assert here(node.run_at, "web") == ()


def test_of_two_starts_at_a_time_each_has_what_it_names(node, monkeypatch):
    """After the end of the other node many services start at once."""
    monkeypatch.setattr(delegated, "_others_begin", lambda *_: True)

    def both():
        node.begin(f"docker-{WEB}.scope", name="web", image="nginx:1")
        node.begin(f"docker-{SHOP}.scope", place="/srv/shop")

    two = resource(node, text="cd /srv/shop\ndocker compose up -d", svcname="shop")
    two.look()
    one = start(node, both, text="[Service]\nExecStart=/usr/bin/docker run \\\n --name web nginx:1")
    two.note(tuple, print)
    assert said(node, "web") == {f"container {WEB[:12]}"}
    assert said(node, "shop") == {f"container {SHOP[:12]}"}
    stop(one)
    assert node.runs() == [f"docker-{SHOP}.scope"]


@pytest.mark.parametrize(
    ("text", "command", "name"),
    [
        ("docker run --name web nginx:1", "docker run --name web nginx:1", "web"),
        ("docker pull nginx:1\ndocker run --name $N nginx:1", "docker run --name web nginx:1", "web"),
        ("docker run $IMAGE", "/usr/bin/docker run nginx:1", "sharp_curie"),
        ("docker start -a $NAME", "docker start -a web", "web"),
    ],
)
def test_a_start_waits_for_its_own_container_and_not_for_another(node, monkeypatch, text, command, name):
    """Else the concurrent start ends last, and takes that container for its own. Both have one image."""
    monkeypatch.setattr(delegated, "_others_begin", lambda *_: True)
    looks = []

    def clients(_processes):
        looks.append(1)
        if len(looks) == 2:
            node.begin(f"docker-{WEB}.scope", name=name, image="nginx:1")
        return [command]

    monkeypatch.setattr(delegated, "_clients_among", clients)
    start(node, lambda: node.begin(f"docker-{SHOP}.scope", name="shop", image="nginx:1"), text=text)
    assert said(node, "web") == {f"container {WEB[:12]}"}
    assert len(looks) == 2


@pytest.mark.parametrize(("runs", "is_its_own"), [("compose up -d", True), ("run -d --name web x:1", False)])
def test_an_image_that_a_script_pulls_counts_unless_a_command_says_more(node, monkeypatch, runs, is_its_own):
    """The script names neither the container nor the directory of its compose file."""
    monkeypatch.setattr(delegated, "_others_begin", lambda *_: True)
    text = f"docker pull x:1\ndocker {runs}"
    start(node, lambda: node.begin(f"docker-{SHOP}.scope", name="shop-db-1", image="x:1"), text=text)
    assert bool(said(node, "web")) is is_its_own


def test_a_start_waits_for_the_container_of_each_client(node, monkeypatch):
    """A script runs two in the background."""
    coming = [(SHOP, "db"), (WEB, "web")]

    def clients(_processes):
        each, name = coming.pop()
        node.begin(f"docker-{each}.scope", name=name)
        return ["docker run --name web x", "docker run --name db x"]

    monkeypatch.setattr(delegated, "_clients_among", clients)
    start(node, lambda: None, text="for each in web db; do docker run --name $each x & done")
    assert said(node, "web") == {f"container {WEB[:12]}", f"container {SHOP[:12]}"}


def test_a_start_takes_the_container_of_its_name_from_a_service_that_has_guessed(node, monkeypatch):
    """Else the stop of that service would end it, and the guardian would count it there."""
    one = resource(node, text="docker run --name $NAME nginx:1")
    one.look()
    other = start(node, lambda: node.begin(f"docker-{WEB}.scope", name="web"), svcname="shop")
    monkeypatch.setattr(delegated, "_clients_among", lambda _: ["docker run --name web nginx:1"])
    one.note(tuple, print)
    assert (said(node, "web"), said(node, "shop")) == ({f"container {WEB[:12]}"}, set())
    stop(other)
    assert node.runs() == [f"docker-{WEB}.scope"]


@pytest.mark.parametrize(
    ("command", "name", "is_its_own"),
    [
        ("docker run -d --name web nginx", "web", True),
        ("docker run -d --name web nginx", "shop", False),
        ("docker run -d --name=nginx nginx nginx -g x", "sharp_curie", False),
        ("docker run -d --name $NAME nginx", "shop", True),
        ("docker run -d $OPTIONS 'nginx'", "shop", True),
        ("docker run -d nginx >/dev/null", "sharp_curie", True),
        ("docker run -d nginx --name member --data /nginx", "sharp_curie", True),
        ("docker run -d nginx", "shop", False),
        ("docker run -d nginx:2", "sharp_curie", False),
        ("podman run -d localhost/nginx", "sharp_curie", False),
    ],
)
def test_an_image_tells_whose_a_container_is_only_if_the_name_fits(command, name, is_its_own):
    """Several services may run one image."""
    assert delegated.Inspected(name, "nginx", ()).is_run_by(command) is is_its_own


@pytest.mark.parametrize(
    ("starts", "others"),
    [
        ([(1, "start:customer-")], False),
        ([(1, "start:customer-"), (10, "start:customer-")], False),
        ([(1, "start:customer-"), (1, "start:customer-")], True),
        ([(1, "start:customer-"), (1, "start:mail")], True),
        ([(1, "start:mail")], True),
        ([(1, "stop:mail")], False),
    ],
)
def test_starts_of_services_whose_names_begin_alike_are_two(monkeypatch, starts, others):
    """A process's name has 15 characters; a fork of our own start is no other start."""
    listed = {pid: Process(pid, pid, 0, True, *start) for pid, start in enumerate(starts, 10)}
    monkeypatch.setattr(delegated, "list_processes", lambda: listed)
    assert delegated._others_begin("customer-a") is others


@pytest.mark.parametrize(
    ("text", "ends"),
    [
        ("docker run --rm --name web nginx:1", True),
        ("docker start web", True),
        ("docker run --name proxy --link web nginx:1", False),
        ("docker run --name web$SUFFIX nginx:1", False),
    ],
)
def test_a_stop_ends_the_container_of_its_name_although_another_service_has_noted_it(node, text, ends):
    """Else it would run on, while the other node starts the service."""
    one = start(node, lambda: None, text=text)
    start(node, lambda: node.begin(f"docker-{WEB}.scope", name="web"), svcname="shop")
    assert said(node, "shop") == {f"container {WEB[:12]}"}
    stop(one)
    assert node.runs() == ([] if ends else [f"docker-{WEB}.scope"])


def test_what_was_made_anew_since_the_start_is_its_own_by_its_name(node):
    """Somebody has deployed a new version. What ran before the start, and what others run, is left alone."""
    text = "docker exec proxy reload\ndocker run --name web nginx:1"
    node.begin(f"docker-{OTHER}.scope", name="proxy")
    one = start(node, lambda: None, text=text)
    node.begin(f"docker-{WEB}.scope", name="web")
    node.begin(f"docker-{SHOP}.scope", name="somebody")
    stop(one)
    assert set(node.runs()) == {f"docker-{OTHER}.scope", f"docker-{SHOP}.scope"}


def test_a_container_that_was_made_anew_is_not_started_by_its_engine(node):
    """Else it would run on two nodes, once the first one has lost its power and is back."""
    one = start(node, lambda: None, text="docker run --restart=always --name web nginx:1")
    node.begin(f"docker-{WEB}.scope", name="web")
    node.begin(f"docker-{SHOP}.scope", name="somebody", image="nginx:1")
    one.adopt(print)
    one.adopt(print)
    assert f"docker update --restart=no {WEB}" in node.ran
    assert node.ran.count(f"docker inspect {SHOP}") == 1, "asked about once"
    assert said(node, "web") == {f"container {WEB[:12]}"}


def test_a_container_whose_name_its_engine_did_not_tell_ends_with_the_stop(node):
    """The engine was just being restarted."""
    one = start(node, lambda: None, text="docker run --name web nginx:1")
    group = node.begin(f"docker-{WEB}.scope", is_silent=True)
    one.adopt(print)
    assert said(node, "web") == set()
    node.told[group] = {"name": "web"}
    stop(one)
    assert node.runs() == []


def test_a_start_waits_for_the_container_of_its_client(node, monkeypatch):
    """`docker run` in a unit: systemd calls it started before docker has begun anything."""
    client = subprocess.Popen(["sh", "-c", ": docker run --name web; sleep 1000; :"])
    try:
        wait_for(lambda: "docker" in " ".join(command_line(client.pid)), "the program has begun")
        one = resource(node, "docker run --name web")
        one.look()
        looks = []

        def begun():
            looks.append(1)
            if len(looks) == 3:
                node.begin(f"docker-{WEB}.scope")
            return (look_at(client.pid),)

        one.note(begun, print)
        assert said(node, "web") == {f"container {WEB[:12]}"}
    finally:
        client.kill()
        client.wait()


def test_units_that_a_unit_requires_end_with_it(node):
    """Not what starts with the node, what nobody requires, and what something else needs by now."""
    names = ["a", "b", "infrastructure", "stranger", "shared"]
    node.shown = {
        "a.service": {"RequiredBy": "b.service"},
        "b.service": {"RequiredBy": "c.service"},
        "infrastructure.service": {"WantedBy": "c.service", "UnitFileState": "enabled"},
        "shared.service": {"WantedBy": "c.service multi-user.target"},
        "multi-user.target": {"ActiveState": "active"},
    }
    begin = lambda: [node.begin(f"{name}.service") for name in names]  # noqa: E731
    one = start(node, begin, units=("c.service",))
    assert said(node, "web") == {"unit a.service", "unit b.service", "unit shared.service"}
    node.shown["shared.service"]["RequiredBy"] = "mail.service"
    node.shown["mail.service"] = {"ActiveState": "active"}
    stop(one)
    assert node.runs() == ["infrastructure.service", "shared.service", "stranger.service"]
    assert here(node.run_at, "web") == ()


def test_a_launcher_has_the_units_that_it_names(node):
    """Whatever else systemd begins at that moment."""
    begin = lambda: [node.begin(name) for name in ("oracle.service", "apt-daily.service")]  # noqa: E731
    one = start(node, begin, text="#!/bin/sh\n# apt-daily\nsystemctl $1 oracle")
    ended = {"ActiveExitTimestampMonotonic": 5, "ExecMainExitTimestampMonotonic": 9}
    node.shown["oracle.service"] = {"Result": "success", **ended}
    assert one.was_stopped(), "as the upgrade of its package does: no failure of the launcher"
    node.shown["oracle.service"] = {"Result": "signal", **ended}
    assert not one.was_stopped()
    stop(one)
    assert node.runs() == ["apt-daily.service"]


def test_a_unit_of_a_users_own_manager_is_another_than_the_systems(node):
    """A user can give his units any name: only what a start names as his belongs to the service."""
    below = "user.slice/user-1001.slice/user@1001.service"
    for name in ("app.slice/oracle.service", "app.slice/web.service"):
        node.begin(f"{below}/{name}")
    begun = f"{below}/app.slice/shop.service"
    one = start(node, lambda: node.begin(begun), text="su app -c 'systemctl --user $1 shop'")
    assert said(node, "web") == {"unit shop.service of user@1001.service"}
    owned = unit_groups.owners(node.run_at)
    assert unit_groups.owner_of(f"0::/{begun}", owned) == Owner("web", "app#1")
    assert unit_groups.owner_of(f"0::/{begun.replace('1001', '1002')}", owned) is None
    assert unit_groups.owner_of("0::/system.slice/shop.service", owned) is None
    stop(one)
    assert len(node.runs()) == 2, "what he began himself goes on"


@pytest.mark.parametrize("text", ["virsh start mail", 'virsh start "$NAME"', "/usr/sbin/httpd"])
def test_a_virtual_machine_of_a_script_is_no_other_resources(node, tmp_path, monkeypatch, text):
    """`virsh shutdown` only asks it to end: it has the time of the stop for that."""
    monkeypatch.setattr(delegated, "_MACHINE_PIDS", str(tmp_path))

    def begin():
        node.programs["mail"] = subprocess.Popen(["sh", "-c", "sleep 1000; :", "guest=mail,x"])
        (tmp_path / "mail.pid").write_text(str(node.programs["mail"].pid))
        wait_for(lambda: "guest=mail,x" in command_line(node.programs["mail"].pid), "the program has begun")

    one = start(node, begin, text=text)
    is_its_own = "virsh" in text
    assert said(node, "web") == ({"virtual machine mail"} if is_its_own else set())
    one.end(boottime(), print)
    assert node.runs() == ([] if is_its_own else ["mail"])


@pytest.mark.parametrize("others", [True, False])
def test_what_systemd_run_has_begun_ends_with_the_script(node, monkeypatch, others):
    """It has a name of its own, which nobody wrote down; where many start at a time, its program tells."""
    monkeypatch.setattr(delegated, "_others_begin", lambda *_: others)
    told = {"Transient": "yes", "UnitFileState": "transient", "Description": "[systemd-run] /srv/work run"}
    node.shown = {"run-r1.service": told}
    begin = lambda: [node.begin(name) for name in ("run-r1.service", "apt-daily.service")]  # noqa: E731
    stop(start(node, begin, text="systemd-run /srv/work"))
    assert node.runs() == ["apt-daily.service"]


def test_what_a_killed_start_had_begun_ends_with_the_stop(node):
    """It had noted nothing but what was there before."""
    text = "docker run nginx:1\nsystemctl start oracle"
    node.begin("cron.service")
    resource(node, text=text).look()
    node.begin("oracle.service")
    node.begin(f"docker-{WEB}.scope")
    stop(resource(node, text=text))
    assert node.runs() == ["cron.service"]
    assert here(node.run_at, "web") == ()


def test_what_cannot_be_ended_is_no_stop(node, monkeypatch):
    """It hangs in the kernel, say."""
    one = start(node, lambda: node.begin(f"docker-{WEB}.scope"))
    node.deaf = True
    monkeypatch.setattr(delegated, "end_those", lambda *_: None)
    with pytest.raises(NotDoneError, match=f"container {WEB[:12]} process"):
        stop(one)
    assert here(node.run_at, "web")


def test_the_text_of_a_unit_has_the_scripts_that_it_calls(tmp_path):
    """A program is none."""
    script = tmp_path / "begin"
    script.write_text("#!/bin/sh\ndocker run web\n")
    unit = f"[Service]\nExecStartPre=-{script} now\nExecStart={os.path.realpath('/bin/sleep')} 9\n"
    text = text_of_unit("web.service", lambda _name: unit)
    assert "docker run web" in text
    assert len(text) < 1000


def test_a_units_text_has_its_name_filled_in():
    """`--name %n` is the usual way to run a container in a unit."""
    text = text_of_unit("web@a.service", lambda _name: "%n %N %p %i %%i %h")
    assert text == "web@a.service web@a web a %%i %h"
