"""Which requests does a node answer? The one table, for a command on this node or on another one."""

from __future__ import annotations

import os
from itertools import chain
from typing import Any, Callable, Mapping, Sequence

from opensvc_hb import __version__
from opensvc_hb.admin.cluster.logins import (
    AcceptKey,
    DescribeLogins,
    FindSshServer,
    ForgetLogin,
    MakeKey,
    RememberLogin,
    RemoveKey,
    SetOwnUser,
    TryLogin,
)
from opensvc_hb.admin.cluster.messages import DescribeMessages, InstallApprise, SendTest, StoreUrl
from opensvc_hb.admin.cluster.requests import (
    AdmitNode,
    DescribeNode,
    JudgeFiles,
    ProbeDisk,
    ReadDisk,
    RunCheck,
    StartDaemon,
    TakeFilesBack,
    WriteFiles,
)
from opensvc_hb.admin.cluster.restored import FreezeRemoved, ReadRunTimes, Rejoin, RenewFiles
from opensvc_hb.admin.cluster.revoking import ListLogins, RevokeLogins
from opensvc_hb.admin.cluster.routes import TryHeartbeat
from opensvc_hb.admin.cluster.service_files import DiscardService, ListServices, PackService, UnpackService
from opensvc_hb.admin.cluster.softdog import ForgetSoftdog, LoadSoftdog
from opensvc_hb.admin.cluster.web_page import DescribePage, MakeCertificate, ProbePage, SetPage
from opensvc_hb.admin.data.application import (
    JudgeNewText,
    JudgeService,
    ProbeAddresses,
    RestartApplication,
    StopApplication,
)
from opensvc_hb.admin.data.bystanders import RestoreBystanders
from opensvc_hb.admin.data.contents import FindDiskUse, MeasureDirectories, RenameAside, RenameBack
from opensvc_hb.admin.data.maintenance import ClaimDisks, MountDisks, ReleaseDisks, UnmountDisks
from opensvc_hb.admin.data.parents import MakeParents
from opensvc_hb.admin.data.parts import FindParts
from opensvc_hb.admin.data.service_file import ApplyFile, ReadFile, RemoveFile, ReplaceFile, WriteFile
from opensvc_hb.admin.data.survey import FindData
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.firewall import ChangeFirewall
from opensvc_hb.admin.host.network import FindRoutes
from opensvc_hb.admin.host.programs import RunCommands
from opensvc_hb.admin.host.replicas import (
    BeginFirstCopy,
    DiscardReplica,
    ListReplicaPorts,
    MakeReplica,
    ReadProgress,
    RenewClaim,
    SetRole,
    SurveyReplicas,
    WriteResource,
)
from opensvc_hb.admin.host.reservations import DoTrialStep, SurveyProtection
from opensvc_hb.admin.kinds.copies import BeginCopies, RequireCopyTools
from opensvc_hb.admin.kinds.replica_settings import ReleaseResource, RetimeResource
from opensvc_hb.admin.kinds.table import DescribeDisk
from opensvc_hb.admin.nodes.request import Request, encoded
from opensvc_hb.admin.nodes.transport import Client, Nodes, ssh_client
from opensvc_hb.admin.plan import STEP_ERRORS, failure_text
from opensvc_hb.admin.services.drill import FindObstacles
from opensvc_hb.admin.services.gateway_check import PingGateway
from opensvc_hb.admin.services.node_facts import SurveyNode
from opensvc_hb.admin.services.protect import WriteProtection
from opensvc_hb.admin.services.protection_choice import DescribeMachine, SetManualTakeover
from opensvc_hb.admin.services.remove import BlockOldCopy, ForgetPlans, RequireMounts, TurnOff
from opensvc_hb.admin.services.surroundings import ListSurroundings
from opensvc_hb.admin.sync.changes import CompareOffer
from opensvc_hb.admin.sync.data import SettleData
from opensvc_hb.admin.sync.offer import MakeOffer
from opensvc_hb.admin.sync.requests import (
    FetchLibrary,
    FindImage,
    Install,
    ListPlacements,
    Prepare,
    Recheck,
    Remember,
    SendContents,
    SendLater,
)
from opensvc_hb.admin.sync.set_aside import EndNote, ListSetAside
from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.support.lock import LockHeldError, service_lock
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.parsing.printable import printable

EARLIER_STEP_S = 60.0  # how long a request waits for an earlier command's step to finish

_TABLE: Sequence[Sequence[type[Request[Any]]]] = (
    # setup
    (DescribeNode, ReadDisk, ProbeDisk, JudgeFiles, WriteFiles, TakeFilesBack, AdmitNode),
    (RunCheck, StartDaemon, ListServices, PackService, UnpackService, DiscardService, TryLogin),
    (DescribeLogins, FindSshServer, MakeKey, RemoveKey, SetOwnUser, AcceptKey, RememberLogin, ForgetLogin),
    (FindRoutes, TryHeartbeat, LoadSoftdog, ForgetSoftdog, ListLogins, RevokeLogins, ChangeFirewall),
    # rejoin
    (ReadRunTimes, RenewFiles, FreezeRemoved, Rejoin),
    # notify
    (DescribeMessages, InstallApprise, SendTest, StoreUrl),
    # web
    (DescribePage, MakeCertificate, SetPage, ProbePage),
    # the survey of a service
    (SurveyNode, DescribeDisk, PingGateway, FindData, FindDiskUse, MeasureDirectories, ReadFile, FindParts),
    (JudgeService, JudgeNewText, ProbeAddresses, FindObstacles, RequireCopyTools, BeginCopies),
    # its application, its data and its file
    (StopApplication, RestartApplication, RunCommands, RenameAside, RenameBack),
    (ListSurroundings, RestoreBystanders, MakeParents),
    (WriteFile, ReplaceFile, ApplyFile, RemoveFile),
    (ClaimDisks, MountDisks, UnmountDisks, ReleaseDisks),
    (TurnOff, RequireMounts, BlockOldCopy, ForgetPlans),
    # its shared disk
    (SurveyProtection, DoTrialStep, WriteProtection, DescribeMachine, SetManualTakeover),
    # its replicated disk
    (SurveyReplicas, MakeReplica, DiscardReplica, RenewClaim, BeginFirstCopy, SetRole),
    (WriteResource, ReadProgress, ReleaseResource, RetimeResource, ListReplicaPorts),
    # sync
    (ListPlacements, MakeOffer, CompareOffer, Prepare, SendContents, Install, FindImage),
    (Remember, Recheck, SendLater, SettleData, ListSetAside, EndNote, FetchLibrary),
)
REQUESTS = {request.verb: request for request in chain.from_iterable(_TABLE)}


def answer_message(root: Root, node: str, message: Mapping[str, Any]) -> dict[str, Any]:
    """Decode a request, carry it out, and encode the reply; a failure is returned in its `error`."""
    try:
        request = REQUESTS[str(message["do"])].of_message(message)
    except (KeyError, ValueError) as error:
        return {"error": f"this request is not understood ({error}): install the same release on all nodes"}
    if (message.get("addressee") or node) != node:
        return {"error": f"it says that it is {node}: correct its address, or its name in `nodes`"}
    try:
        return encoded(request.answer(root, node))
    except STEP_ERRORS as error:
        return {"error": failure_text(error)}


def answer_other_node(root: Root, node: str, message: Mapping[str, Any]) -> dict[str, Any]:
    """Answer a request that has come by ssh, when no earlier one about the same service runs any more."""
    # The history is to name the person, and not the user by which the nodes log in.
    os.environ["SUDO_USER"] = printable(str(message.get("caller") or "root"))
    service = str(message.get("service"))
    lock_name = f"{service if is_service_name(service) else 'hb'}.step"
    try:
        with service_lock(root, lock_name, EARLIER_STEP_S, str(message.get("do"))):
            reply = answer_message(root, node, message)
    except LockHeldError as error:
        reply = {"error": f"{error.holder or 'a step'} of an earlier command still runs: wait, or end it"}
    return {**reply, "version": __version__}


def local_client(root: Root, node: str) -> Client:
    def send(request: Request[Any]) -> Mapping[str, Any]:
        reply = answer_message(root, node, request.as_message())
        if reply.get("error"):
            raise Refused(f"{node}: {reply['error']}")
        return reply

    return send


def must_be_root() -> None:
    if os.geteuid() != 0:
        raise Refused("only root can do this: put sudo before the command")


def own_node(root: Root, connect: Callable[[str], Client] = ssh_client) -> Nodes:
    """Return this node alone, for a command that finds the others itself."""
    must_be_root()
    return Nodes({node_name(): local_client(root, node_name())}, connect)


def cluster_members(root: Root) -> Nodes:
    nodes = own_node(root)
    for name in read_nodes(root.hb / "nodes"):
        if name != node_name():
            nodes.add(name, name)
    return nodes
