"""The clients of docker and podman tell a missing object from an engine that does not answer."""

import json

import pytest

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.clients import PodmanClient, client_of
from opensvc_hb.linux.process.bounded_io import CommandResult


def answering(status, stdout="", stderr=""):
    return lambda argv, _limit_s: CommandResult(tuple(argv), status, stdout, stderr)


@pytest.mark.parametrize(
    ("engine", "stderr"),
    [("docker", "Error: No such image: shop:3"), ("podman", "Error: shop:3: image not known")],
)
def test_missing_image_has_no_id(engine, stderr):
    assert client_of(engine, answering(1, stderr=stderr)).image_id("shop:3") is None


@pytest.mark.parametrize(
    ("stderr", "text"),
    [
        ("Cannot connect to the Docker daemon at unix:///var/run/docker.sock", "docker does not answer"),
        ("open /var/lib/docker/image: no such file or directory", "no such file"),
        ("invalid reference format", "invalid reference format"),
    ],
)
def test_image_is_not_missing_if_its_engine_fails(stderr, text):
    with pytest.raises(ActionError, match=text):
        client_of("docker", answering(1, stderr=stderr)).image_id("shop:3")


def test_engine_of_a_sites_driver_is_called_by_its_name():
    assert client_of("nerdctl", answering(0)).pull_command("shop:3") == ("nerdctl", "pull", "shop:3")


def test_podmans_container_is_not_found_by_the_beginning_of_another_ones_id():
    podman = PodmanClient(answering(0, json.dumps([{"Name": "shop", "Id": "db0123"}])))
    assert podman.inspect("db") is None
    assert podman.inspect("shop")["Id"] == "db0123"
