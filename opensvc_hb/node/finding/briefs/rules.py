"""The short alarms that a rule raises. The rule says what is wrong, and the variant names the step."""

from opensvc_hb.node.finding.alarm import Brief

# By the rule's ID; a variant or a case in this table comes first.
RULE_BRIEFS = {
    "isolated": Brief(
        "{service} [is|are] stopped: {node} reaches neither {peer} nor {guard}.",
        "Unless {peer} runs [it|them], [it starts|they start] when one of the two answers.",
    ),
    "disk-waits": Brief(
        "{node} has lost its lease, and cannot release the disk of {service}.",
        "It waits for that disk. Another node may take over.",
    ),
    "stop-without-lease": Brief(
        "{service} failed to stop on {node}<: {detail}>.",
        "{node} has lost its lease, so another node may run [it|them].",
    ),
    "never-written": Brief(
        "{service} [is|are] stopped on {node}: {peer} has never written to {guard}.",
        "Nothing proves that {peer} does not run [it|them].",
    ),
    **dict.fromkeys(
        ("peer-has-power", "peer-writes"),
        Brief(
            "{node} has lost the network to {peer}, which is still on.",
            "{service} may run on {peer}, so {node} does not take over.",
        ),
    ),
    "D3": Brief("{service} should be off, but [is|are] frozen on {node}.", "A frozen service keeps running."),
    **dict.fromkeys(
        ("D6", "O10"),
        Brief(
            "{node} cannot tell whether all of {service} is up: {state}.", "A failure would not be noticed."
        ),
    ),
    "D10": Brief(
        "{node} reaches neither all nodes nor {guard}.",
        "{service} [stays|stay] in maintenance mode until it does.",
    ),
    "D14": Brief(
        "{node} reaches neither all nodes nor {guard}.",
        "{service} should be off, but [runs|run] on until it does.",
    ),
    **dict.fromkeys(
        ("D12", "D13"),
        Brief("The OpenSVC agent of {node} has {service} frozen or disabled.", "It refuses the stop."),
    ),
    **dict.fromkeys(
        ("H1", "H5"),
        Brief("{service} ran on two nodes at once (split brain).", "{node} is stopping its instance."),
    ),
    "H2": Brief(
        "{service} [runs|run] on two nodes at once (split brain).",
        "The other node stops when it hears {node}.",
    ),
    "H3": Brief(
        "{service} [runs|run] on {node}, and also on a node with OpenHA.", "Neither node stops by itself."
    ),
    "H4": Brief(
        "{service} [runs|run] on {node}, but another node tries a start.", "That node may not hear {node}."
    ),
    "K1": Brief(
        "Another node has taken the disks of {service} from {node}.", "{node} is stopping its instance."
    ),
    "L1": Brief(
        "{node} reaches neither the other nodes nor {guard}.",
        "It is stopping {service}, so that another node can take over.",
    ),
    "L2": Brief(
        "{node} has stalled for nearly the timeout.",
        "It is stopping {service}, because another node may take over.",
    ),
    "L4": Brief(
        "{node} was isolated, and has not yet stopped all its services.",
        "It does not start {service} before that.",
    ),
    **dict.fromkeys(
        ("O6", "O15"), Brief("{service} failed to start on {node}<: {detail}>.", "{node} cannot take over.")
    ),
    "O7": Brief(
        "{service} failed to stop on {node}<: {detail}>.",
        "A node that hears {node} does not start it.",
    ),
    "O9": Brief(
        "{service} [runs|run] only in part on {node}: {state}.",
        "Clients may not be served, and nothing restarts that part.",
    ),
    "O17": Brief(
        "Somebody has started {service} by hand on another node than {node}.",
        "A part is down on {node}, and is not restarted.",
    ),
    "P1": Brief(
        "Another node took {service} over while {node} was paused.", "{node} is stopping its instance."
    ),
    "S5": Brief(
        "A start or stop of {service} has failed on another node.",
        "{node} does not take over while a part may be active on that node.",
    ),
    "S7": Brief(
        "{node} hears {peer}, but {peer} gets no heartbeats of {node}.",
        "{node} does not start {service} while {peer} is alive.",
    ),
    **dict.fromkeys(
        ("U5", "U6"),
        Brief(
            "{service} [is|are] stopped on {node}: {peer} is offline, but did not stop [it|them] first.",
            "[It|They] may still run on {peer}.",
        ),
    ),
    "U7": Brief(
        "{service} [is|are] stopped on {node}: {peer} is silent, and hb.conf has takeover = ask.",
        "Nothing starts without your order.",
        "If you know that {peer} is off:",
    ),
    "U13": Brief(
        "{service} [is|are] stopped on {node}: {peer} is silent, but not proven dead.",
        "[It waits|They wait] for an answer of {peer}, or of {guard}.",
    ),
    "U14": Brief(
        "{service} [is|are] stopped on {node}, which cannot read the heartbeats of {peer}.",
        "{peer} is alive, so there is no takeover.",
        "Give both nodes the same key and protocol.",
    ),
    "U15": Brief(
        "{service} [is|are] stopped on {node}, which cannot listen for heartbeats.",
        "{peer} may be alive, so there is no takeover.",
    ),
    "U18": Brief(
        "{service} [is|are] stopped on {node}: {peer} is silent, and its BMC or other fence device fails.",
        "The takeover follows when that device works.",
    ),
    "U20": Brief(
        "{service} [is|are] stopped on {node}: {peer} is silent, and may have other cluster files.",
        "[It|They] may still run on {peer}.",
    ),
    "U23": Brief(
        "{service} [is|are] stopped on {node}: {peer} is silent, and may still use the shared disk.",
        "No lease, fence device or reservation prevents that.",
    ),
    "U22": Brief(
        "{service} [is|are] stopped on {node}: {peer} is silent, and may be running in isolation.",
        "{node} waits until it hears {peer}.",
    ),
    "Y3": Brief(
        "Only {node} could run {service}, but it is in maintenance mode.",
        "Clients are not served.",
        "To end maintenance mode:",
    ),
}

# For a rule without a short form, such as one of a later release.
ANY_RULE = Brief("{service} on {node}: {problem}<: {detail}>.")

# By variant, unless the rule has a step of its own.
RULE_STEPS = {
    "": "",
    "agent": "To allow the stop:",
    "at-once": "To try again now:",
    "confirm-dead": "If you know that {peer} is off:",
    "disk-waits": "Repair the network. To see the links:",
    "follow": "To move the service to that node:",
    "force": "To start it anyway:",
    "let-stop": "To let it stop:",
    "look": "To see what fails:",
    "look-there": "To see whether it runs:",
    "never-written": "If its daemon was never started:",
    "peer-has-power": "Repair the network. To see the links:",
    "peer-writes": "Repair the network. To see the links:",
    "repair": "Repair the cause, then:",
    "repair-link": "Repair the link that fails. To see it:",
    "repair-or-confirm": "If you know that {peer} is off:",
    "repair-there": "Repair the cause on {peer}, then:",
    "restart": "To restart it:",
    "start": "To have it started:",
    "start-here": "To start it on {node}:",
    "stop-one": "To stop it on {node}:",
    "stop-rest": "End what is left, then:",
    "stop-without-lease": "End what is left, then:",
    "switch": "To move it where clients reach it:",
    "why": "To see what has happened:",
}
