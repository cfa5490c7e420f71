"""Fits the containers of OpenSVC agent 1.8 to the docker of today. Runs with Python 2.6, 2.7 or 3."""

import re


def patch(container_class):
    """Raises AttributeError if the agent's class is not the known one."""
    if hasattr(container_class, "agents_run_args"):
        return
    report_image = container_class._status_container_image

    def add_run_args(container):
        """With the cgroup driver systemd, docker refuses the agent's name of a parent group."""
        args = container.agents_run_args()
        if args[-2:-1] == ["--cgroup-parent"] and "Cgroup Driver: systemd" in container.svc.dockerlib.docker_info:
            return args[:-2]
        return args

    def status_container_image(container):
        """The agent compares a short ID with the full one, and would warn for ever."""
        if not re.match("[0-9a-f]{12}$", container.run_image or ""):
            report_image(container)
        elif container.container_id:
            try:
                image = container.svc.dockerlib.docker_inspect(container.container_id)["Image"]
            except (ValueError, LookupError):  # the agent has parsed the output of a failed command
                container.status_log("docker inspect has failed, so the container's image is unknown")
                return
            if not image.startswith("sha256:" + container.run_image):
                report_image(container)

    container_class.agents_run_args = container_class._add_run_args
    container_class._add_run_args = add_run_args
    container_class._status_container_image = status_container_image
