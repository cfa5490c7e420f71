"""How long does the takeover of a whole docker take, beside a plain start of the same containers?"""

import contextlib
import io
import tempfile
from pathlib import Path

from tests.bench.figures import MANAGER, OURS
from tests.bench.plan import LONG_SAMPLES, Plan, say
from tests.lab.docker_host.whole_host import STACK_COUNT, StartTimes, WholeHost
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, SERVICE, docker_site

FAULTS = {"a power cut": WholeHost.time_power_cut, "an isolation": WholeHost.time_isolation}


def measure_docker_host(plan: Plan) -> None:
    """Add two figures for each fault; the nodes print each command, so their output is dropped."""
    samples: dict[str, list[StartTimes]] = {fault: [] for fault in FAULTS}
    with (
        plan.attempt("a docker host"),
        contextlib.redirect_stdout(io.StringIO()),
        tempfile.TemporaryDirectory(prefix="bench-docker-", dir="/var/tmp") as folder,
        docker_site() as site,
    ):
        site.boot(Path(folder), ["data"])
        host = WholeHost(site)
        host.set_up_with_proxy()
        host.n1.run(f"hbmgr add {SERVICE} --docker --ip {ADDRESS}", LIMIT_S, presses_enter=True)
        host.find_stacks_in_service()
        host.deploy_many_stacks()
        host.expect_green()
        for _ in range(plan.times(LONG_SAMPLES)):
            for fault, measure in FAULTS.items():
                samples[fault].append(measure(host))
                say(f"{fault}: {samples[fault][-1]}")
    case = f"{STACK_COUNT} stacks"
    for fault, times in samples.items():
        plan.add("docker", case, fault, OURS, [each.takeover_s for each in times], unit="s")
        plan.add("docker", case, fault, MANAGER, [each.plain_start_s for each in times], unit="s")
