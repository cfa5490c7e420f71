"""How do the other nodes get a new service's files and images? `add` offers a sync, which never fails it."""

from __future__ import annotations

from typing import Mapping

from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.add.sync_run import Delivery, SyncRun, change_text, doubts, refusal_text
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import Action, Change


class FirstSync:
    """The sync of one `hbmgr add`; `clients` has this node, the source, first."""

    def __init__(
        self, service: str, has_consent: bool, procedure: Procedure, clients: Mapping[str, Client]
    ) -> None:
        self._service = service
        self._has_consent = has_consent  # the option --sync
        self._procedure = procedure
        self._clients = clients
        self._source, *self._others = clients
        self._is_wanted = bool(self._others) and (has_consent or procedure.is_interactive)

    def supply_missing(self, draft: str) -> bool:
        """Send what the other nodes lack before the service exists; tell whether anything was sent."""
        if not self._is_wanted:
            return False
        run = SyncRun(self._procedure, self._clients)
        run.plan(self._service, self._source, self._others, draft)
        if run.left:  # a package should be installed before its settings arrive
            self._report_left(run)
            return False
        run.drop(lambda _delivery, change: change.action is not Action.CREATE)
        return self._deliver(run)

    def steps(self) -> list[Step]:
        if not self._is_wanted:
            return []
        text = f"give {' and '.join(self._others)} the settings and images of {self._source}"
        asks = "" if self._has_consent else "; it asks first"
        return [Step(f"{text} (hbmgr sync{asks})", self._sync, is_final=True)]

    def _sync(self) -> None:
        run = SyncRun(self._procedure, self._clients)
        run.plan(self._service, self._source, self._others)
        self._deliver(run)

    def _deliver(self, run: SyncRun) -> bool:
        run.show_plan()
        question = f"Do this on {' and '.join(self._others)}? Each old file is kept there."
        is_agreed = bool(run.changes) and (self._has_consent or self._confirm(question, default=True))
        if is_agreed:
            run.left += run.drop_declined(self._is_declined)
            self._procedure.changed = True
            for step in run.steps():
                self._procedure.report(f"  {step.text}")
                step.do()
        run.remember()
        self._report_left(run)
        return is_agreed

    def _is_declined(self, delivery: Delivery, change: Change) -> bool:
        reasons = doubts(delivery, change)
        if not reasons:
            return False
        question = f"On {delivery.node}, {change_text(change)}, although {reasons}?"
        if self._confirm(question, default=False):
            return False
        self._procedure.report(f"warning: {refusal_text(delivery, change)}")
        return True

    def _confirm(self, question: str, default: bool) -> bool:
        try:
            return self._procedure.is_interactive and dialogue.confirm(question, default)
        except SetupRefused:  # the input has ended
            return False

    def _report_left(self, run: SyncRun) -> None:
        for line in run.left:
            self._procedure.report(f"warning: {line}")
