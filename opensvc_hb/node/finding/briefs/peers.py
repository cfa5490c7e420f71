"""The short alarms about other nodes, links, the witness and fence devices, by "ID" or "ID/variant"."""

from opensvc_hb.node.finding.briefs.form import Brief

PEER_BRIEFS = {
    "cannot-listen": Brief(
        "{node} cannot listen for the heartbeats of {subject}<: {reason}>.",
        "It takes nothing over from {subject}.",
        "To see the links:",
    ),
    "certificate-ends": Brief(
        "A certificate of the witness ends on {date}: {subject}.",
        "After that day, no takeover is possible.",
        "Renew it: docs/2-setup/witness.md",
    ),
    "configuration-differs": Brief(
        "{node} and {subject} have different cluster files or services.",
        "A takeover may fail.",
        "Compare /etc/opensvc on both nodes, then:",
    ),
    "configuration-differs/files": Brief(
        "{node} and {subject} have different files in /etc/opensvc/hb.",
        "A takeover may fail.",
        "Make nodes and monitor equal, then on both nodes:",
    ),
    "configuration-differs/services": Brief(
        "{node} lacks services that {subject} has: {services}.",
        "It cannot take them over.",
        "To see how to send them:",
    ),
    "confirmation-not-written": Brief(
        "{node} could not record on {guard} that {subject} is confirmed dead.",
        "If {subject} boots without a network, services may run twice.",
        "To see the links:",
    ),
    **dict.fromkeys(
        ("duplicate-node", "duplicate-node/peer"),
        Brief(
            "Two machines send heartbeats as {subject}; one may be a clone.",
            "Services could run twice.",
            "On the machine that is not the real {subject}:",
        ),
    ),
    "duplicate-node/blocking": Brief(
        "Another machine uses the name {subject}; one may be a clone.",
        "This machine starts no service.",
        "On the machine that is not the real {subject}:",
    ),
    "etcd-differs": Brief(
        "{subject} is alive, but does not write to the witness of {node}.",
        "No takeover is possible.",
        "Give all nodes the same etcd lines in /etc/opensvc/hb/monitor.",
    ),
    "fence-device-fails": Brief(
        "The BMC or other fence device of {subject} fails: {answer}.",
        "If {subject} dies, no node takes its services over.",
        "Repair the device, then:",
    ),
    "fence-device-fails/lease": Brief(
        "The BMC or other fence device of {subject} fails: {answer}.",
        "A takeover then relies only on {guard}.",
        "Repair the device, then:",
    ),
    "fence-device-fails/some": Brief(
        "One fence device of {subject} fails: {answer}.",
        "Another device can still power {subject} off.",
        "Repair the device, then:",
    ),
    "lease-on-one-device": Brief(
        "While {subject} is away, {node} depends on {guard}.",
        "If that fails too, {node} stops its services.",
        "If you know that {subject} is off:",
    ),
    "lease-on-one-device/pledged": Brief(
        "{subject} was shut down, and {node} cannot reach {guard}.",
        "The services stop within {minutes} min, unless one of them is back.",
        "If you know that {subject} is off and stays off:",
    ),
    "link-down": Brief(
        "{node} gets no heartbeats of {peer} over {paths}<; a firewall may block UDP {ports}>.",
        "The nodes still hear each other on another path.",
        "Repair that path. To see all paths:",
    ),
    "link-down/cable": Brief(
        "On {node}, interface {subject} has no link.",
        "No heartbeats pass there.",
        "Check its cable and its switch port. To see its state:",
    ),
    "link-down/cable-switch": Brief(
        "On {node}, interface {subject} has no link.",
        "Clients cannot reach its services.",
        "If you cannot repair the cable now, move them:",
    ),
    "link-down/not-set-up": Brief(
        "On {node}, interface {subject} is down.", "No heartbeats pass there.", "To bring it up:"
    ),
    "link-unusable": Brief(
        "{node} cannot use {paths} for heartbeats: {reason}.",
        "That path is tried again by itself.",
        "Repair it. To see all paths:",
    ),
    "link-unusable/guard": Brief(
        "{node} cannot reach {guard}.",
        "Without it, a service can run only while the nodes hear each other.",
        "Repair {guard} or its connection. For the error:",
    ),
    **dict.fromkeys(
        ("node-in-standby", "node-in-standby/reason"),
        Brief("{subject} is in standby by {who} since {when}<: {reason}>.", "", "To end the standby:"),
    ),
    "peer-dead": Brief(
        "{subject} is off: it was fenced, or confirmed dead.",
        "It can take nothing over.",
        "Find out why it failed, then boot it.",
    ),
    "peer-degraded": Brief(
        "{subject} reports a fault of its own.",
        "Services may fail to start on {subject}.",
        "To see the fault:",
    ),
    "peer-key-differs": Brief(
        "{node} cannot read the heartbeats of {subject}: their keys differ.",
        "No takeover is possible.",
        "Copy /etc/opensvc/hb/key to one node from the other, then there:",
    ),
    "peer-lacks-key": Brief(
        "{subject} lacks the newest key, and cannot read the heartbeats of {node}.",
        "No takeover is possible.",
        "Copy /etc/opensvc/hb/key to {subject}, then:",
    ),
    **dict.fromkeys(
        ("peer-left", "peer-left/off"),
        Brief(
            "{subject} has left the cluster cleanly, as in a shutdown.",
            "It can take nothing over.",
            "Boot {subject}. If it is up already:",
        ),
    ),
    **dict.fromkeys(
        ("peer-never-heard", "peer-never-heard/fence", "peer-never-heard/slot"),
        Brief(
            "{subject} has sent no heartbeat since the daemon of {node} started.",
            "It can take nothing over.",
            "Check the power and the network of {subject}. If both are fine:",
        ),
    ),
    "peer-never-heard/wait": Brief(
        "{subject} has sent no heartbeat yet; {node} waits for another {left_s} s.",
        "Until then, {node} starts no service.",
        "Check the power and the network of {subject}. If both are fine:",
    ),
    "peer-one-way": Brief(
        "{node} hears {subject}, but {subject} gets no heartbeats of {node}.",
        "No service can move between them.",
        "Check the firewalls. To see the links:",
    ),
    "peer-runs-openha": Brief(
        "{subject} runs OpenHA, and takes {node} for dead.",
        "It may start the services a second time.",
        "Write protocol = both into hb.conf, then:",
    ),
    "peer-silent": Brief(
        "{subject} is silent on every link: it is down, or has lost its network.",
        "It can take nothing over.",
        "Check the power and the network of {subject}. If both are fine:",
    ),
    "peer-silent/fence-waits": Brief(
        "{subject} is silent on every link, and is powered off in {left_s} s.",
        "Its services are taken over after that.",
        "If only its daemon has ended:",
    ),
    "peer-unreadable": Brief(
        "{node} cannot read the heartbeats of {subject}: {reason}.",
        "The state of its services is unknown.",
        "Install the same release on all nodes, then:",
    ),
    "removed-node-runs": Brief(
        "{subject} was removed from the cluster, but its daemon still runs.",
        "If its network fails, it starts services a second time.",
        "To end that:",
    ),
    "states-not-sent": Brief(
        "{node} cannot send the states of its services: {reason}.",
        "The other nodes do not know what runs there.",
        "To check its files:",
    ),
    **dict.fromkeys(
        ("takeover-unnoticed/here", "takeover-unnoticed/reset"),
        Brief(
            "{node} was paused or restored from a snapshot, and {subject} took over.",
            "When {node} woke {age_s} s ago, the services briefly ran on both nodes.",
            "Check their data.",
        ),
    ),
    "takeover-unnoticed/there": Brief(
        "{subject} came back {age_s} s ago, and still ran what {node} had taken over.",
        "The services briefly ran on both nodes, until {subject} stopped them.",
        "Check their data.",
    ),
    **dict.fromkeys(
        ("witness-on-node", "witness-on-node/peer"),
        Brief(
            "The witness runs on one of the nodes: {subject}.",
            "If that node dies, the other one stops its services.",
            "Move the witness to a third machine: docs/2-setup/witness.md",
        ),
    ),
}
