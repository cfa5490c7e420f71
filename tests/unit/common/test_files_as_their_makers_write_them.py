"""Service files as users and makers of the OpenSVC agents write them are understood as intended."""

import pytest

from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.paths import Root

UUID = "5f1d4a7e-1c1a-4b0e-9a5e-0c7c9f5d2b11"


def made(tmp_path, text, ending="env"):
    """Return the resources of a service by their names."""
    root = Root(tmp_path)
    root.etc.mkdir(parents=True, exist_ok=True)
    (root.etc / f"web.{ending}").write_text(f"[DEFAULT]\nservice_type = PRD\nnodes = n1 n2\n{text}")
    return {member.rid: member.resource for member in Loader(root, "n1").service("web").members}


@pytest.mark.parametrize(
    ("written", "read"),
    [
        (f"UUID={UUID.upper()}", f"UUID={UUID}"),
        (f"/dev/disk/by-uuid/{UUID.upper()}", f"/dev/disk/by-uuid/{UUID}"),
        ("PARTUUID=1A2B3C4D-01", "PARTUUID=1a2b3c4d-01"),
        ("UUID=12ab-cd34", "UUID=12AB-CD34"),
        ("LABEL=Web", "LABEL=Web"),
    ],
)
def test_disk_uuid_is_case_insensitive(tmp_path, written, read):
    fs = made(tmp_path, f"[fs#1]\ntype = ext4\ndev = {written}\nmnt = /srv\n")["fs#1"]
    assert fs.options["dev"] == read


@pytest.mark.parametrize(
    ("section", "keyword", "read"),
    [
        ("[ip#1]\nipdev = eth0\nipname = [2001:db8::50]", "ipname", "2001:db8::50"),
        ("[app#1]\nunit = nginx;", "unit", "nginx.service"),
        ("[app#1]\ntype = simple\nunit = nginx", "unit", "nginx.service"),
        ("[fs#1]\ntype = ext4\ndev = /dev/sdb\nmnt = /m\nmnt_opt = defaults 0 2", "mnt_opt", "defaults"),
        ("[fs#1]\ntype = ext4\ndev = /dev/sdb\nmnt = /m\nmnt_opt = -o ro, noatime", "mnt_opt", "ro,noatime"),
    ],
)
def test_config_values_in_url_shell_or_fstab_syntax_are_accepted(tmp_path, section, keyword, read):
    (resource,) = (one for rid, one in made(tmp_path, f"{section}\n").items() if rid.endswith("#1"))
    assert str(resource.options[keyword]) == read


def test_reference_to_missing_container_is_refused(tmp_path):
    made(tmp_path, "[container#1]\ntype = podman\nimage = nginx\nnetns = container#0\n")
    errors, _ = Loader(Root(tmp_path), "n1").validate("web")
    assert ["there is no enabled container#0 in this service" in str(error) for error in errors] == [True]


def test_two_subvolumes_of_one_disk_imply_btrfs(tmp_path):
    section = "[fs#{0}]\ndev = /dev/sdb\nmnt = /srv/{0}\nmnt_opt = defaults,subvol=s{0}\n"
    found = made(tmp_path, section.format(1) + section.format(2))
    assert [found[rid].options["type"] for rid in ("fs#1", "fs#2")] == ["btrfs"] * 2


def test_docker_resource_accepts_podman_keywords_for_image_and_command(tmp_path):
    docker = "[container#1]\ntype = docker\nimage = nginx:1.25\ncommand = nginx -g daemon\n"
    options = made(tmp_path, docker, "conf")["container#1"].options
    assert (options["run_image"], options["run_command"]) == ("nginx:1.25", "nginx -g daemon")


def test_commas_between_docker_options_are_stripped_from_mount_points(tmp_path):
    """The application would begin with an empty folder. One in quotes, or inside a value, is meant."""
    written = """run_args = -v /a:/a, -v /b:/b:ro,z -e "LIST=1, 2", -e MORE=3,4,\n"""
    docker = f"[container#1]\ntype = docker\nrun_image = nginx\n{written}"
    words = made(tmp_path, docker)["container#1"].options["run_args"].args
    assert words == ("--volume=/a:/a", "--volume=/b:/b:ro,z", "--env=LIST=1, 2", "--env=MORE=3,4")


@pytest.mark.parametrize(
    ("keyword", "written", "read"),
    [
        ("volume_mounts", "/a:/a, /b:/b", ("/a:/a", "/b:/b")),
        ("volume_mounts", "/a:/a:ro,z,/b:/b;", ("/a:/a:ro,z", "/b:/b")),
        ("volume_mounts", "data:/a,logs:/b", ("data:/a", "logs:/b")),
        ("devices", "/dev/sdb,/dev/sdc:/dev/xvda", ("/dev/sdb", "/dev/sdc:/dev/xvda")),
        ("environment", "COLOUR=green, SIZE=2", ("COLOUR=green", "SIZE=2")),
        ("environment", 'LIST=1,2,/x "TEXT=one, two"', ("LIST=1,2,/x", "TEXT=one, two")),
    ],
)
def test_podman_option_lists_may_be_comma_separated(tmp_path, keyword, written, read):
    """Else the data are mounted on `/a,`, and the application begins with an empty folder."""
    section = f"[container#1]\ntype = podman\nimage = nginx\n{keyword} = {written}\n"
    assert made(tmp_path, section)["container#1"].options[keyword] == read


@pytest.mark.parametrize("word", ["production", "Prod", "PRD"])
def test_production_node_mode_is_recognised_in_every_spelling(tmp_path, word):
    (tmp_path / "etc/opensvc").mkdir(parents=True)
    (tmp_path / "etc/opensvc/node.conf").write_text(f"[node]\nhost_mode = {word}\n")
    configuration = Loader(Root(tmp_path), "n1").node_configuration
    assert (configuration.environment, configuration.errors) == ("PRD", ())
