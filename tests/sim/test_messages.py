"""The events of a week on simulated nodes: an incident is two messages at most, and a harmless event none."""

import re

import pytest

from opensvc_hb.core.reporting.history import History, Moment, Outage, histories
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.daemon.incidents.announcer import Announcer, Word
from opensvc_hb.daemon.incidents.course import Memory
from opensvc_hb.daemon.incidents.situation import assess
from opensvc_hb.linux.apprise import Outcome
from opensvc_hb.node.finding.checks import check_finding
from opensvc_hb.node.finding.record import WARNING
from opensvc_hb.sim.invariants.checker import Checker
from opensvc_hb.sim.scenarios.cluster_spec import Spec
from opensvc_hb.sim.trial import Trial
from tests.sim.history_watch import HistoryWatch
from tests.verdict_builders import evidence_of

pytestmark = pytest.mark.slow

ROUND_S = 2
SITES = {"reserved": {"watch_s": 2.0}, "replicated": {"copies_s": 2.0}, "copies": {"copy_limit_s": 30.0}}
EACH_SITE = [
    "replicated",
    *(pytest.param(site, marks=pytest.mark.nightly) for site in ("reserved", "copies")),
]
NO_NETWORK = "cut net deb1<>deb2; disk all fails; mute deb1; mute deb2"


class Journals(HistoryWatch):
    def of(self, node):
        return list(self._journals[node])


class Cluster:
    """The service web runs on deb1. The nodes' wall clocks differ by a minute."""

    def __init__(self, nodes=2, **settings):
        settings.setdefault("restarts", 1)
        settings.update(monitor="switch", is_supervised=True, rates=",".join(["1.0"] * nodes))
        spec = Spec(1, nodes, "net:15,dio:15", services="web", **settings)
        self.nodes = spec.node_names
        self.world, network = spec.world()
        self.trial = Trial(spec, self.world, network, Checker(self.world, forbid_double_run=False))
        self.journals = Journals(self.world)
        self.copies = {node: {node: []} for node in self.nodes}
        self.announcers = {}  # by node, the daemon's incarnation and its announcer
        self.muted = set()
        self.in_work = set()
        self.warnings = []
        self.restarts = []  # each has a resource, and the time at which it was up again
        self.messages = []
        self.play("; ".join(f"boot {node}" for node in self.nodes) + "; 6; on web on deb1; 10")
        assert list(self.world.nodes_running("web")) == ["deb1"]

    def play(self, script):
        """Play the simulator's lines; a number is a wait, and a muted node cannot send until `calm`."""
        for line in script.split("; "):
            if line.isdigit():
                for _ in range(int(line) // ROUND_S):
                    self._round()
            elif line.startswith("mute "):
                self.muted.add(line.split()[1])
            else:
                self.trial.do(line)
            if line == "calm":
                self.muted.clear()

    def add_restart(self, resource):
        self.restarts.append((resource, self.world.now))

    @property
    def kinds(self):
        return [message.title.partition("] ")[2].partition(":")[0] for message in self.messages]

    def _round(self):
        self.world.run(ROUND_S)
        words = {
            node: Word(announcer.course.memory.notice, announcer.intent)
            for node, (_, announcer) in self.announcers.items()
        }
        for node in self.nodes:
            host = self.world.hosts[node]
            if host.core is not None and not host.asleep:
                self._announce(node, host.core, words)

    def _wall_s(self, node, now):
        return now + 60 * self.nodes.index(node)

    def _histories(self, node):
        history = histories(list(self.copies[node].values())).get("web", History("web"))
        outages = list(history.outages)
        for resource, ended_at in self.restarts:
            begin, end = (Moment(*[self._wall_s(node, at)] * 3) for at in (ended_at - 2, ended_at))
            outages.append(Outage(begin, end, "deb1", "deb1", resource=resource))
        return {"web": history._replace(outages=tuple(outages))}

    def _announce(self, node, state, words):
        now = self.world.now
        incarnation, announcer = self.announcers.get(node, (None, None))
        if incarnation != state.incarnation:
            announcer = Announcer(node, announcer.course.memory if announcer else Memory(), now)
            self.announcers[node] = (state.incarnation, announcer)
        evidence = evidence_of(self.world, node)
        evidence.checked["deb2", "web"] = self.warnings
        status = status_document(state, {}, DaemonProblems(), self.world.local_time(node), evidence)
        self.copies[node].update({name: self.journals.of(name) for name in (node, *evidence.reports)})
        situation = assess(status, self._histories(node), self.in_work)
        heard = {name: word for name, word in words.items() if name in evidence.reports}
        attempt = announcer.step(situation, heard, now, self._wall_s(node, now))
        if attempt is not None:
            announcer.finish(
                attempt, Outcome(False, "no route") if node in self.muted else Outcome(True), now
            )
            if node not in self.muted:
                self.messages.append(attempt.message)


HARMLESS = {
    "our daemon crashes": "daemon-kill deb1; 2; daemon-start deb1",
    "both daemons are away": "daemon-stop deb1; daemon-stop deb2; 8; daemon-start deb1; daemon-start deb2",
    "all machines pause": "pause deb1; pause deb2; 6; resume deb1; resume deb2",
    "the network is away for 4 s": f"{NO_NETWORK}; 4; calm",
    "a firewall drops the heartbeats": "cut net deb1<>deb2; 32; calm",
    "the witness fails": "disk all fails; 32; calm",
    "the own disks are full": "store deb1 fails; store deb2 fails; 32; calm",
    "the spare boots in a loop": "; ".join(["kill deb2; 30; boot deb2; 6"] * 3),
    "the spare is isolated": "cut net deb1<>deb2; disk deb2 fails; mute deb2; 16; calm",
    "a reboot without a witness": "disk all fails; 16; leave deb2; 6; kill deb2; 40; boot deb2; calm",
    "the active node reboots": "leave deb1; 10; kill deb1; 60; boot deb1",
    "the spare boots slowly": "kill deb2; 240; boot deb2",
    "a switch": "switch web on deb1",
    "off and on": "off web on deb1; 60; on web on deb1",
    "the spare is off in standby": "standby deb2 on deb1 entering; 6; leave deb2; 6; kill deb2; 320",
}
INCIDENTS = {
    "the application crashes": ("resource web down on deb1", ["OVER"]),
    "the network is away for 20 s": (f"{NO_NETWORK}; 20; calm", ["OVER"]),
    "the only switch reboots": (f"{NO_NETWORK}; 80; calm", ["OVER"]),
    "a power cut": ("kill deb1; 80; boot deb1", ["ALARM", "OVER"]),
    "a power cut of all": ("kill deb1; kill deb2; 40; boot deb1; boot deb2", ["OVER"]),
    "a slow takeover": ("action web start on deb2 takes 60s; kill deb1; 300; boot deb1", ["ALARM", "OVER"]),
    "the active node is isolated": (
        "cut net deb1<>deb2; disk deb1 fails; mute deb1; 80; calm",
        ["ALARM", "OVER"],
    ),
    "the active node pauses": ("stall deb1; 60; resume deb1", ["ALARM", "OVER"]),
    "our daemon is stopped": ("daemon-stop deb1; 90; daemon-start deb1", ["ALARM", "OVER"]),
    "the spare is dead": ("kill deb2; 340; boot deb2", ["ALARM", "OVER"]),
}


@pytest.mark.parametrize("site", EACH_SITE)
@pytest.mark.parametrize("event", HARMLESS)
def test_harmless_event_sends_nothing(event, site):
    cluster = Cluster(**SITES[site])
    cluster.play(f"{HARMLESS[event]}; 70")
    assert cluster.messages == []


@pytest.mark.parametrize("site", EACH_SITE)
@pytest.mark.parametrize("event", INCIDENTS)
def test_incident_sends_two_messages_at_most(event, site):
    script, kinds = INCIDENTS[event]
    cluster = Cluster(**SITES[site])
    cluster.play(f"{script}; 130")
    assert cluster.kinds == kinds, cluster.messages
    assert "alarm" not in cluster.messages[-1].title
    [node] = cluster.world.nodes_running("web")
    assert f"web runs on {node}." in cluster.messages[-1].body
    bodies = "".join(message.body for message in cluster.messages)
    assert ("Clients could not use web" in bodies) is (event != "the spare is dead")


def test_outage_after_a_stopped_daemon_has_its_cause_and_only_an_upper_limit():
    cluster = Cluster()
    cluster.play("daemon-stop deb1; 90; daemon-start deb1; 60")
    assert "web for up to " in cluster.messages[-1].body
    assert "the daemon of deb1 had ended" in cluster.messages[-1].body


def test_service_that_does_not_return_after_a_clean_shutdown_is_reported():
    cluster = Cluster(**SITES["copies"])
    cluster.play("kill deb2; 20; leave deb1; 10; kill deb1; disk all fails; boot deb1; 42")
    assert cluster.kinds == ["ALARM"]


def test_second_outage_is_reported_although_the_end_of_the_first_one_was_not():
    cluster = Cluster()
    cluster.play("kill deb2; 20; disk all fails; 60; disk all works; 70; disk all fails; 60")
    assert [message.tone.value for message in cluster.messages] == ["failure", "failure"]


def test_move_after_a_fault_names_the_resource():
    cluster = Cluster(restarts=0)
    cluster.play("resource web down on deb1; 50")
    [message] = cluster.messages
    assert re.search(r"Cause: on deb1, \S+ was down.*\nweb runs on deb2", message.body), message.body


def test_further_crashes_share_one_message():
    cluster = Cluster()
    for _ in range(3):
        cluster.add_restart("app#1")
        cluster.play("40")
    assert cluster.kinds == ["OVER"]
    cluster.play("230")
    assert cluster.kinds == ["OVER", "OVER"]


def test_address_that_is_put_back_at_once_sends_nothing():
    cluster = Cluster()
    cluster.add_restart("ip#1")
    cluster.play("40")
    assert cluster.messages == []


def test_third_node_sends_if_the_second_cannot():
    cluster = Cluster(nodes=3)
    cluster.play("mute deb2; kill deb1; 80; calm; 80")
    [message] = cluster.messages
    assert "Sent by deb3" in message.body
    assert cluster.announcers["deb2"][1].failure is None


def test_alarm_that_nobody_could_send_survives_its_end_and_a_power_cut():
    cluster = Cluster()
    cluster.play("off web on deb1; mute deb1; kill deb2; 340; kill deb1; boot deb1; boot deb2; calm; 60")
    [message] = cluster.messages
    assert "This could not be sent" in message.body


def test_outage_during_an_incident_is_reported_at_once_and_so_is_its_end():
    cluster = Cluster()
    cluster.play("kill deb2; 330; disk all fails; 60")
    assert [message.tone.value for message in cluster.messages] == ["warning", "failure"]
    assert "You must act now." in cluster.messages[1].body
    cluster.play("disk all works; 220")
    assert "web runs again" in cluster.messages[2].title


def test_warning_waits_for_a_running_command_and_keeps_no_later_incident_open():
    cluster = Cluster()
    cluster.warnings.append(check_finding("web", "fs#1", WARNING, "is nearly full")._replace(node="deb2"))
    cluster.in_work.add("web")
    cluster.play("320")
    assert cluster.messages == []
    cluster.in_work.clear()
    cluster.play("320; kill deb1; 80; boot deb1; 80")
    assert cluster.kinds == ["ALARM", "ALARM", "OVER"]
    cluster.warnings.clear()
    cluster.play("50")
    assert cluster.messages[3].title.endswith("OVER: all is well")


@pytest.mark.parametrize("cut", [NO_NETWORK, "cut net deb1<>deb2; disk deb1 fails; mute deb1"])
def test_message_counts_the_outage_from_the_loss_of_the_network_and_not_from_the_stop(cut):
    cluster = Cluster(**SITES["replicated"])
    cut_at = cluster.world.now
    cluster.play(f"{cut}; 20; calm; 120")
    [outage] = cluster._histories("deb1")["web"].outages
    waited_s = outage.end.at_s - cut_at
    reported_s = float(re.search(r"for up to ([\d.]+) s", cluster.messages[-1].body)[1])
    assert waited_s <= reported_s <= waited_s + 4


def test_outage_that_a_probe_has_found_counts_from_the_last_good_probe():
    cluster = Cluster(**SITES["replicated"])
    cluster.play("resource web down on deb1; 120")
    [message] = cluster.messages
    assert re.search(r"Clients could not use web for up to [\d.]+ s, ", message.body)
