"""The logins of `hbmgr setup` from their making to their removal, with other ports and with sudo-rs."""

import pytest

from tests.lab.rented_site import RentedServer, RentedSite

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

MOVE_SSHD = """
echo ListenAddress {address}:2222 >/etc/ssh/sshd_config.d/port.conf
systemctl disable --now ssh.socket; systemctl restart ssh.service
"""
USE_SUDO_RS = """
ln -s /usr/bin/sudo-rs /usr/local/bin/sudo; echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin
runuser --login admin -c 'sudo --version' 2>&1 | grep sudo-rs
"""
ADD_UNIT = "printf '[Service]\\nExecStart=sleep infinity\\n' >/etc/systemd/system/web.service"
# As after an installation, the application runs with the settings of its package.
REINSTALL = """
systemctl stop opensvc-hb; cd /etc/opensvc; rm -r hb/monitor hb/key web* /etc/ssh/opensvc-hb
rm -rf /var/lib/opensvc/* /etc/systemd/system/web.service.d /run/systemd/system/web.service.d
sed -i s/infinity/1d/ /etc/systemd/system/web.service; systemctl daemon-reload; systemctl start web
"""


def expect_only_the_key_of_admin(node: RentedServer) -> None:
    node.run("cmp ~admin/laptop.pub ~admin/.ssh/authorized_keys")
    node.run("! id opensvc-peer")
    for path in ("/etc/ssh/opensvc-hb", "/etc/sudoers.d/opensvc-peer", "/var/lib/opensvc-peer"):
        node.run(f"test ! -e {path}")


@pytest.mark.timeout(1800)
def test_logins_are_made_renewed_revoked_and_purged(workdir, needs_root):
    with RentedSite() as site:
        site.boot(workdir)
        n1 = site.n1
        n2 = site.n2
        for node in (n1, n2):
            node.run(MOVE_SSHD.format(address=node.address) + ADD_UNIT)
        n2.run(USE_SUDO_RS)
        setup = f"sudo hbmgr setup admin@{n2.address}:2222 --networks-alone --timeout 10"
        n1.type(setup)
        n1.type("sudo hbmgr add web --unit web --yes")
        n2.run(REINSTALL)
        assert "hear each other" in n1.type(setup)
        n2.run("grep infinity /etc/systemd/system/web.service")
        n2.run("! systemctl is-active web")
        n2.wait_state("web", "STOPPED")
        assert "STOP_FAILED" not in n2.run("hbmgr events --all"), "its daemon has found the application"
        assert "nothing was changed" in n1.type(setup)

        n1.type("sudo hbmgr setup --revoke n2", status=5)
        n1.run("cp /etc/opensvc/hb/nodes /root; sed -i /^n2/d /etc/opensvc/hb/nodes")
        n1.type("sudo hbmgr setup --revoke n2")
        assert "nothing was changed" in n1.type("sudo hbmgr setup --revoke n2")
        for node in (n1, n2):
            expect_only_the_key_of_admin(node)

        n1.run("cp /root/nodes /etc/opensvc/hb")
        n1.type(setup)
        n1.run("rm /etc/ssh/opensvc-hb/n2.accounts")  # as after a setup by release 0.6.0
        n1.run("hbmgr off web")
        for node in (n2, n1):
            output = node.run("dpkg --purge opensvc-hb opensvc-hb-agent")
            assert f"hbmgr setup --revoke {node.name}\n" in output
            expect_only_the_key_of_admin(node)
