"""The week's site with the shortest files that a person would write, and with MariaDB, Redis and certbot."""

import re

from tests.lab.rack import Server
from tests.lab.week.procedures import CERTBOT_OPTIONS, MARIADB, SQL, UPGRADED, Procedure
from tests.lab.week.week_base import LIMIT_S, type_on
from tests.lab.week.week_site import DATABASE_UNIT, PACKAGES, PHP_UNIT, Week
from tests.nodes import on_each

HEAD = """\
[DEFAULT]
service_type = PRD
nodes = n1 n2
[hb#0]
type = OpenHA
[ip#1]
ipname = {address}
ipdev = eth0
"""
# The lab's disks cannot be reserved, so the first start needs the last line.
FS = "[fs#{number}]\ntype = ext4\ndev = /dev/disk/by-id/scsi-{disk}\nmnt = {folder}\nscsireserv = false\n"
PAGES = "[sync#1]\nsrc = /srv/shop/\ndst = /srv/shop\ntarget = nodes\n"
FOLDERS = {"pg": {"pg": "/var/lib/postgresql"}, "shop": {"shop": "/var/lib/mysql", "redis": "/var/lib/redis"}}
UNITS = {"pg": (DATABASE_UNIT,), "shop": ("mariadb", "redis-server", PHP_UNIT, "nginx")}
MOVE_TO_DISK = """
mkfs.ext4 -q -d {folder} /dev/disk/by-id/scsi-{disk}
mount /dev/disk/by-id/scsi-{disk} /media; rmdir /media/lost+found
chown --reference {folder} /media; chmod --reference {folder} /media; umount /media
"""
ADD_DATA = f"""
{SQL} 'create table orders as select generate_series(1, 10000) id; create index on orders (id)'
{MARIADB} "create database shop; grant all on shop.* to shop@localhost identified by 'secret'"
{MARIADB} 'create table articles as select seq id from seq_1_to_1000' shop
"""
# Pebble is the certificate authority of Let's Encrypt for tests. Each server has its own.
GET_CERTIFICATE = f"""
echo '127.0.0.1 shop.example' >>/etc/hosts
echo '{{"pebble": {{"listenAddress": "localhost:14000", "httpPort": 8080,
    "certificate": "/etc/ssl/certs/ssl-cert-snakeoil.pem",
    "privateKey": "/etc/ssl/private/ssl-cert-snakeoil.key"}}}}' >/root/pebble.json
systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /root/pebble.json
until curl --silent --insecure https://localhost:14000/dir; do sleep 0.2; done
systemctl stop nginx
certbot certonly --standalone --agree-tos --register-unsafely-without-email -d shop.example {CERTBOT_OPTIONS}
systemctl start nginx
"""
PROGRAMS = "ps -o comm= -C postgres,mariadbd,redis-server,php-fpm8.4,nginx | sort --unique"


class ProcedureSite(Week):
    label = "procedures"
    packages = f"{PACKAGES} mariadb-server mariadb-backup redis-server certbot pebble"
    upgraded = UPGRADED
    disk_names = (*FOLDERS["pg"], *FOLDERS["shop"])
    units = (*UNITS["pg"], *UNITS["shop"])

    def __init__(self) -> None:
        super().__init__()
        self._differences: list[str] = []
        self._undone_rows: set[int] = set()

    def add_services(self) -> None:
        type_on(self.servers, ADD_DATA + GET_CERTIFICATE)
        type_on(self.pair, f"systemctl stop {' '.join(self.units)}")
        for service in self.services:
            text = HEAD.format(address=self.address(service))
            for number, (disk, folder) in enumerate(FOLDERS[service].items(), 1):
                self.active.run(MOVE_TO_DISK.format(disk=disk, folder=folder))
                type_on(self.pair, f"find {folder} -mindepth 1 -delete")
                text += FS.format(number=number, disk=disk, folder=folder)
            for number, unit in enumerate(UNITS[service], 1):
                text += f"[app#{number}]\nunit = {unit}\n"
            if service == "shop":
                text += PAGES
            (self.active.system.root / f"etc/opensvc/{service}.env").write_text(text)
            self.active.run(f"hbmgr sync {service} --yes; hbmgr on {service}", LIMIT_S)

    def follow(self, procedure: Procedure) -> None:
        """Type each line on the active node and on the plain server, and note where they differ."""
        former_starts = on_each(self.servers, self._starts)
        former_rows = self._confirmed_rows()
        for line in filter(None, map(str.strip, procedure.lines.splitlines())):
            self._type(line)
        self.end_outage()
        if procedure.is_restore:
            self._undone_rows |= self._confirmed_rows() - former_rows
        self._compare("the programs at the end", *on_each(self.servers, _programs))
        starts = on_each(self.servers, self._starts)
        restarted = [
            [unit for unit in self.units if now[unit] != former[unit]]
            for former, now in zip(former_starts, starts, strict=True)
        ]
        self._compare("the units with a new start", *restarted)

    def _type(self, line: str) -> None:
        command = line.removeprefix("$ ")
        cluster, plain = on_each(self.servers, lambda node: node.shell(command, LIMIT_S))
        print(cluster)
        plain.check()
        self._compare(f"the exit status of `{command}`", cluster.status, plain.status)
        if line != command:
            assert plain.out
            self._compare(f"the output of `{command}`", cluster.out, plain.out)
        if re.fullmatch(r"sleep \d+", command):  # only now has each program had the time to start or end
            self._compare("the programs during the work", *on_each(self.servers, _programs))

    def _compare(self, subject: str, on_cluster: object, on_plain_server: object) -> None:
        if on_cluster != on_plain_server:
            difference = f"{subject}: {on_cluster!r} on the cluster, {on_plain_server!r} on the plain server"
            print(f"DIFFERENCE {difference}")
            self._differences.append(difference)

    def _starts(self, node: Server) -> dict[str, str]:
        return {unit: node.status(f"systemctl show --property InvocationID {unit}") for unit in self.units}

    def _confirmed_rows(self) -> set[int]:
        return {answer.number for answer in self.answers("pg")}

    def lost_rows(self) -> list[int]:
        return sorted(set(super().lost_rows()) - self._undone_rows)

    def take_differences(self) -> list[str]:
        differences, self._differences = self._differences, []
        return differences


def _programs(node: Server) -> list[str]:
    return node.status(PROGRAMS).split()
