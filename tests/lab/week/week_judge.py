"""Plays one event of a week. The watch judges it, and the clients' waits, the data and the messages do."""

import enum
import os
from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.lab.watch import Harm, Outcome, Seen, now_s
from tests.lab.week.advice import follow_advice
from tests.lab.week.reports import Outage
from tests.lab.week.week_base import GAP_MAX_S, BaseWeek, Trait

MESSAGES_MAX = 2  # one for an incident, and one for its end
# A client may wait for one timeout, and so much longer. With a timeout of up to 15 s, a lost minute shows.
UNTOUCHED_SLACK_S = 20.0  # TCP and DRBD try again
START_SLACK_S = 45.0  # a slow machine stops and starts the service


class Site(enum.Flag):
    """The clusters on which a week is played."""

    LAB = enum.auto()  # containers with a shared disk and two services
    SHARED_DISK = enum.auto()
    REPLICATED = enum.auto()
    COPIES = enum.auto()
    ALL = LAB | SHARED_DISK | REPLICATED | COPIES


class Fault(enum.Enum):
    """What a week forbids besides the harms that the watch finds."""

    LONG_WAIT = "a client has waited too long"
    RESET = "a needless reset"
    DAMAGE = "the data disk is damaged"
    UNEQUAL_REPLICAS = "the replicas differ"
    FOREIGN_CHANGE = "the cluster has changed a file of the running service"
    DIFFERENCE = "an exit status, the data or the programs differ from the plain server's"
    MESSAGES = "too many messages"
    SILENCE = "no message has reported the outage of a failure"
    WRONG_OUTAGE = "a message reports another outage than the client has seen"
    ADVICE = "a command of the status has failed, or has left its finding"


class Event(NamedTuple):
    name: str
    act: Callable[[BaseWeek], None]  # it ends the fault too, as the world or an administrator would
    outcome: Outcome
    needs: Trait = Trait.NONE
    is_compared: bool = True  # False if the plain server is left out, because it would never recover
    is_reported: bool = False  # True if a failure ends the application, so that a message must come
    incidents: int = 1
    extra_wait_s: float = 0.0  # what the application or its check needs, beyond an ordinary start
    sites: Site = Site.ALL  # on the others, the event would only repeat what these show

    def wait_limit_s(self, timeout_s: float) -> float:
        slack_s = UNTOUCHED_SLACK_S if self.outcome is Outcome.UNTOUCHED else START_SLACK_S
        return timeout_s + slack_s + self.extra_wait_s


class Observation(NamedTuple):
    waits_s: dict[str, float]  # the longest wait of each client
    needless_wait_s: float  # the longest one of the cluster's clients, while a server could have answered
    seen: Seen


def observe(week: BaseWeek, event: Event) -> Observation:
    """Play an event; fail unless the clients are served and the services protected afterwards."""
    week.gather()
    before = week.watch.look(is_whole=True)
    began_at = now_s()
    event.act(week)
    week.wait_until_served()
    waits_s = {client: week.longest_wait_s(client, began_at) for client in week.clients}
    possible_at = max([began_at, *week.take_outage_ends()])
    needless_wait_s = max(week.longest_wait_s(service, possible_at) for service in week.services)
    week.wait_until_protected()
    return Observation(waits_s, needless_wait_s, week.watch.since(before, is_whole=True))


def wrong_outages(week: BaseWeek, outages: Sequence[Outage]) -> list[str]:
    """Compare each reported outage with the first service's client, also one of an earlier event."""
    answered_at = [answer.at for answer in week.answers(week.services[0])]
    wrong = []
    for outage in outages:
        wait_s = outage.wait_of_client_s(answered_at)
        comparison = f"the client has waited {wait_s:.1f} s; {outage.line}"
        print(f"COMPARED {comparison}")
        if not outage.agrees_with(wait_s):
            wrong.append(comparison)
    return wrong


def play(week: BaseWeek, event: Event) -> dict[Harm | Fault, object]:
    """Play an event, and print the clients' waits; return each fault with its evidence."""
    print(f"==== {event.name}")
    waits_s, needless_wait_s, seen = observe(week, event)
    has_new_processes = bool(seen.stops)
    resets = week.take_resets()
    bad_advice = follow_advice(week)
    messages = week.take_messages(is_news_expected=event.is_reported or has_new_processes)
    outages = [outage for message in messages or () for outage in message.outages]
    overlaps = [*seen.overlaps, *week.watch.take_overlaps()]
    overlaps += sorted(week.services_on(week.active) & week.services_on(week.spare))
    limit_s = event.wait_limit_s(week.timeout_s)
    is_harmless = event.outcome is Outcome.UNTOUCHED and max(waits_s.values()) <= GAP_MAX_S
    figures = [f"{client} {wait_s:.1f} s" for client, wait_s in waits_s.items()]
    figures.append(f"{needless_wait_s:.1f} of {limit_s:g} s that are allowed")
    figures.append(f"{len(resets)} resets")
    if messages is not None:
        figures.append(f"{len(messages)} messages")
    print(f"MEASURED {event.name}: {', '.join(figures)}, at a load of {os.getloadavg()[0]:.1f}")
    evidence = {
        **seen._replace(overlaps=overlaps).harms(event.outcome),
        Fault.LONG_WAIT: needless_wait_s > limit_s and needless_wait_s,
        Fault.RESET: event.outcome is not Outcome.MAY_RESET and resets,
        Fault.DAMAGE: has_new_processes and week.damage(),
        Fault.UNEQUAL_REPLICAS: has_new_processes and week.unequal_blocks(),
        Fault.FOREIGN_CHANGE: week.take_foreign_changes(),
        Fault.DIFFERENCE: week.take_differences(),
        Fault.MESSAGES: len(messages or ()) > (0 if is_harmless else MESSAGES_MAX * event.incidents)
        and messages,
        Fault.SILENCE: event.is_reported and messages is not None and not outages,
        Fault.WRONG_OUTAGE: wrong_outages(week, outages),
        Fault.ADVICE: bad_advice,
    }
    faults = {fault: found for fault, found in evidence.items() if found}
    if faults:
        print(f"FAULTS {faults}\n{week.report()}")
    return faults
