"""Defines how the cluster treats a finding. The record of each ID answers these questions."""

import enum
from typing import NamedTuple


class Urgency(enum.Enum):
    """When does a person get a message? `daemon/incidents/situation.py` has the times."""

    UNSERVED = enum.auto()  # soon, if it is an error: clients cannot use the service
    DANGER = enum.auto()  # soon, even during a command: data may be damaged, as by a split brain
    RISK = enum.auto()  # after minutes: the services run, or another finding says that they do not
    # A past event ends by time alone, so its end is no news.
    GRAVE_PAST = enum.auto()  # a person must look at what the event has left
    HARMLESS_PAST = enum.auto()  # nobody need act


class Basis(enum.Enum):
    """What must a node see to find it? While that is missing, the finding does not count as over."""

    NODE = enum.auto()  # only the state of the node that finds it
    PEER = enum.auto()  # the heartbeats of the node in the fact `peer`, or else in the subject
    CHECK = enum.auto()  # a node's check of what its services need
    COMPARISON = enum.auto()  # the comparison of a spare node with the running node
    PROTECTION = enum.auto()  # the answers of the spare nodes


class Topic(enum.Enum):
    """Is it one of a group of alarms that screens and messages treat alike?"""

    ABSENCE = enum.auto()  # the node in the subject is away
    LINK = enum.auto()  # the links in the subject fail
    MUTUAL = enum.auto()  # each of two nodes says so of the other
    RULE = enum.auto()  # a rule raises it, and has its short form in `briefs/rules.py`
    OTHER = enum.auto()


class Obstacle(enum.Enum):
    """Does it explain why a spare node is not ready? A screen then shows that conclusion below it."""

    NONE = enum.auto()
    NODE = enum.auto()  # each start may fail on the node that finds it, and its peers raise `peer-degraded`
    SERVICE = enum.auto()  # it keeps the service from the node that finds it
    PEER = enum.auto()  # it keeps the service from the node in the subject
    CHOICE = enum.auto()  # as PEER, but by a person's order
    DOUBT = enum.auto()  # it leaves unknown whether the node that finds it is ready
    PEER_DOUBT = enum.auto()  # it leaves unknown whether the node in the subject is ready


class Traits(NamedTuple):
    """The answers for one ID."""

    urgency: Urgency
    basis: Basis
    topic: Topic
    obstacle: Obstacle
    lasts_s: float  # how long it must last before `notify` gets it, if ordinary work brings it for a while
