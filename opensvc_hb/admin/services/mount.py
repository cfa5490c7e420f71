"""`hbmgr mount SVC` and `hbmgr unmount SVC`: one node gets the disks of a service that is off."""

from collections.abc import Sequence

from opensvc_hb.admin.data.existing import ExistingService
from opensvc_hb.admin.data.maintenance import MaintenanceSteps, require_whole_layout
from opensvc_hb.admin.data.run import data_lock
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.plan import Plan, Step, approve, mark_finished, run_plan
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.disk_layout import META_DIR
from opensvc_hb.agent.support.daemon_link import ask_daemon


def mount_disks(session: Session, name: str) -> None:
    with data_lock(session.root):
        existing = ExistingService(session, name)
        if not existing.mount_points:
            raise Refused(f"{name} has no file system to mount")
        existing.require_free()
        existing.require_off()
        maintenance = MaintenanceSteps(name, existing.session.nodes.names, existing.holder)
        if not _run(existing, "mount", [maintenance.claim(), maintenance.mount()]):
            return
    ask_daemon(session.root, {"request": "compare", "wait": False})  # an alarm may have advised this command
    session.operator.changed = existing.holder is None
    session.report(f"mounted on {session.node}: {' '.join(existing.mount_points)}")
    session.report(f"No node starts {name} until you type: hbmgr unmount {name}")


def unmount_disks(session: Session, name: str) -> None:
    with data_lock(session.root):
        existing = ExistingService(session, name)
        if existing.holder is None:
            mark_finished(session, "mount", name)
            mark_finished(session, "unmount", name)
            session.report(f"no node has the disks of {name} for maintenance: nothing to do")
            return
        require_whole_layout(session.root, session.node, name)
        if len({text.count(f"/{META_DIR}/") for text in existing.texts.values()}) > 1:
            remedy = "repeat an interrupted hbmgr move-data, or make the files equal"
            raise Refused(f"the nodes' files of {name} mount different directories: {remedy}")
        session.operator.require_shell_outside(session.root, name)
        maintenance = MaintenanceSteps(name, existing.session.nodes.names, existing.holder)
        if _run(existing, "unmount", [maintenance.unmount(), maintenance.release()]):
            session.report(f"unmounted; the service starts with: hbmgr on {name}")


def _run(existing: ExistingService, verb: str, steps: Sequence[Step]) -> bool:
    """Tell whether the steps were done. They stop nothing, so only a dry run shows them first."""
    session = existing.session
    if session.is_dry_run:
        return approve(session, steps, declined_text="nothing was changed")
    run_plan(session, Plan([verb, existing.name], [existing.name], steps))
    return True
