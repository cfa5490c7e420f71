"""The ways to spoil a spare node, a relation or a guard, by the cluster that they need."""

from dataclasses import replace

from tests.lab.sabotage.sabotage_bed import Scene, Way

BOTH = ("n1", "n2")


def gone(path, says, covers=""):
    """Something is missing on the spare node."""
    return Way(f"{path} is gone", says, f"mv {path} {path}.away", f"mv {path}.away {path}", covers=covers)


def not_executable(path, says, covers=""):
    return Way(f"{path} is not executable", f"{says}.* not executable", f"chmod -x {path}", covers=covers)


def edited(name, says, path, expression, nodes=("n2",), covers=""):
    """A file is changed by sed."""
    spoil = f"cp -p {path} /run/saved; sed -i '{expression}' {path}"
    return Way(name, says, spoil, f"cp /run/saved {path}.new; mv {path}.new {path}", nodes, covers=covers)


def synced(way):
    return replace(way, is_synced=True)


def on_spare(section, lines, says, covers):
    """The file gets a resource for n2 alone, whose object is not there. So n1 needs no tool to run it."""
    text = "\n".join([f"[{section}]", "disable_on = n1", *lines.split("; ")])
    accepted = "accept_differences = *.disable"
    return Way(f"{section}: {lines}", says, defaults=accepted, sections=text, covers=covers)


def mistyped(keyword):
    covers = f"DEFAULT.{keyword}:service"
    return Way(f"{keyword} is mistyped", "service bd", defaults=f"{keyword} = bd", covers=covers)


SCRIPT = "/srv/bin/web"
AGENT = "/usr/lib/ocf/resource.d/lab/flag"
SHORT = Scene(
    ways=(
        not_executable(SCRIPT, "app#1.script", "app.script:program"),
        Way("the spare node is frozen", "frozen on n2", "hbmgr freeze-stop web"),
    )
)

PROGRAMS = Scene(
    setup=f"""
program /srv/bin/up 'touch /run/up'; program /srv/bin/down 'rm -f /run/up'
program /srv/bin/is-up 'test -e /run/up'; program /srv/bin/fit 'test ! -e /run/unfit'
mkdir -p /run/lib/upper /run/lib/work /srv/conf; echo a >/srv/conf/web.conf
mount -t overlay -o lowerdir=/usr/lib,upperdir=/run/lib/upper,workdir=/run/lib/work overlay /usr/lib
mkdir -p $(dirname {AGENT})
program {AGENT} 'case $1 in start) touch /run/f;; stop) rm -f /run/f;;
monitor) [ -e /run/f ] || exit 7;; esac'
""",
    defaults="config_paths = /srv/conf",
    sections="""
[app#2]
start = /srv/bin/up
stop = /srv/bin/down
check = /srv/bin/is-up
[app#3]
ocf = lab:flag
[check#1]
check = /srv/bin/fit
""",
    ways=(
        synced(gone(SCRIPT, "app#1.script")),
        synced(Way("the script has Windows line ends", "script: .*Windows", rf"sed -i 's/$/\r/' {SCRIPT}")),
        synced(edited("the script has no #! line", "lacks a #!", SCRIPT, "1d")),
        synced(edited("the interpreter is missing", "needs /bin/nosh", SCRIPT, "1s/sh/nosh/")),
        synced(edited("env finds no interpreter", "needs nosh", SCRIPT, "1c#!/usr/bin/env nosh")),
        synced(edited("the script is another one", "web differs", SCRIPT, "1aexit 1")),
        Way("programs are forbidden", "noexec", "mount -o remount,noexec /srv", "mount -o remount,exec /srv"),
        synced(gone("/srv/bin/up", "app#2.start", "app.start:program")),
        synced(not_executable("/srv/bin/down", "app#2.stop", "app.stop:program")),
        synced(gone("/srv/bin/is-up", "app#2.check", "app.check:program")),
        synced(gone(AGENT, "app#3.ocf", "app.ocf:program")),
        synced(gone("/srv/bin/fit", "check#1", "check.check:program")),
        Way("the check fails", "check#1", "touch /run/unfit", "rm /run/unfit"),
        synced(edited("a setting is another one", "web.conf differs", "/srv/conf/web.conf", "s/a/b/")),
        synced(Way("a setting has another owner", "permissions of", "chown opensvc-web /srv/conf/web.conf")),
        synced(Way("a setting is only on the spare node", "more.conf", "touch /srv/conf/more.conf")),
        synced(gone("/srv/conf/web.conf", "web.conf is missing")),
        Way(
            "the port is taken", "port 80", "busybox httpd -f & echo $! >/run/other", "kill $(cat /run/other)"
        ),
    ),
)

CRON_JOB = "echo '@daily root hbmgr status web --here || exit 0; true' >$OSVC_ROOT/etc/cron.d/report"
CERTBOT = "/etc/letsencrypt"
# The service starts on the spare node, and yet does not work there, or not for long.
WORKING = Scene(
    setup=f"""
program /srv/bin/worker 'test -e /run/broken && exec sleep 2; exec sleep 10000'
mkdir -p $OSVC_ROOT/etc/cron.d /srv/conf {CERTBOT}/live/www {CERTBOT}/archive/www {CERTBOT}/renewal
mkdir -p {CERTBOT}/accounts/ca/v2/a1
echo 'ssl_certificate {CERTBOT}/live/www/cert.pem;' >/srv/conf/web.conf
cd {CERTBOT}; echo a >archive/www/cert1.pem; ln -s ../../archive/www/cert1.pem live/www/cert.pem
echo 'account = a1' >renewal/www.conf; echo a >accounts/ca/v2/a1/regr.json
""",
    defaults="monitor_action = switch\nconfig_paths = /srv/conf",
    sections="[app#2]\ntype = simple\nstart = /srv/bin/worker\nmonitor = true\nrestart = 1\n",
    ways=(
        synced(gone(f"{CERTBOT}/renewal/www.conf", "www.conf is missing")),
        Way(
            "cron does not find the guard",
            "does not find hbmgr",
            CRON_JOB,
            "rm $OSVC_ROOT/etc/cron.d/report",
            nodes=BOTH,
            defaults="guard_jobs = true",
        ),
        Way(
            "the application dies after its start",
            "died on n2 within a minute",
            """touch /run/broken; if hbmgr switch web --to n2; then exit 1; fi
            while hbmgr status web --here; do sleep 0.5; done""",
            "rm /run/broken",
        ),
    ),
    harmless=(Way("certbot has left a lock", spoil=f"touch {CERTBOT}/archive/www/.certbot.lock"),),
)

TRIGGER_NAMES = (
    *(f"{phase}_{verb}" for phase in ("pre", "post") for verb in ("start", "stop", "syncnodes", "syncdrp")),
    *(f"blocking_{phase}_{verb}" for phase in ("pre", "post") for verb in ("start", "stop")),
)
TRIGGERS = Scene(
    setup=f"for name in tell read piped {' '.join(TRIGGER_NAMES)}; do program /srv/bin/$name true; done",
    defaults="pre_monitor_action = /srv/bin/tell\naccept_differences = fs#1.post_stop",
    sections="".join(f"{name} = /srv/bin/{name}\n" for name in TRIGGER_NAMES)
    + """
[fs#1]
type = directory
path = /srv/made
blocking_pre_start = /bin/sh /srv/bin/read
blocking_post_start = /srv/bin/piped >/dev/null
""",
    ways=(
        *(not_executable(f"/srv/bin/{name}", name, f"resource.{name}:program") for name in TRIGGER_NAMES),
        synced(gone("/srv/bin/tell", "pre_monitor_action", "DEFAULT.pre_monitor_action:program")),
        synced(gone("/srv/bin/read", "fs#1.blocking_pre_start")),
        synced(gone("/srv/bin/piped", "fs#1.blocking_post_start")),
        on_spare("ip#9", "type = provider; command = /srv/bin/route", "ip#9.command", "ip.command:program"),
    ),
    harmless=(Way("a missing trigger is accepted", sections="post_stop = /srv/bin/nothing"),),
)

STORAGE = Scene(
    setup="""
program /srv/www/hook true
[ -e $SHARED/data.img ] || mkfs.ext4 -q -d /srv/www $SHARED/data.img 16M
rm -r /srv/www; ln -s $SHARED/data.img /srv/disk; mkdir /srv/source
groupadd --system lab-staff; useradd --system --no-user-group lab-shop
""",
    sections="""blocking_pre_start = /srv/www/hook
[fs#1]
type = ext4
dev = /srv/disk
mnt = /srv/www
[fs#2]
type = bind
dev = /srv/source
mnt = /srv/bound
[fs#3]
type = directory
path = /srv/spool
user = lab-shop
group = lab-staff
""",
    ways=(
        gone("/srv/disk", "fs#1.dev", "fs.dev:device"),
        gone("/srv/source", "fs#2.dev", "fs.dev:directory"),
        Way("the mount point is a file", "fs#1.mnt", "touch /srv/www", "rm /srv/www", covers="fs.mnt:other"),
        Way("no mount point can be made", "fs#1.mnt", "mount -o remount,ro /srv", "mount -o remount,rw /srv"),
        Way(
            "the user is missing",
            "fs#3.user",
            "sed -i /^lab-shop:/d /etc/passwd /etc/shadow",
            covers="fs.user:user",
        ),
        Way("the group is missing", "fs#3.group", "groupdel lab-staff", covers="fs.group:group"),
        Way(
            "a boot mounts the disk",
            "fstab",
            "echo /srv/disk /srv/www ext4 rw 0 0 >/etc/fstab",
            ": >/etc/fstab",
        ),
        replace(not_executable("/srv/www/hook", "blocking_pre_start"), nodes=("n1",)),
    ),
)

NETWORK = Scene(
    ways=(
        Way("the interface is down", "ipdev: .*not set up", "ip link set eth3 down"),
        Way("the clients' cable is pulled", "no link", cuts="eth3"),
        Way(
            "the interface has another name",
            "eth3 not found",
            "ip link set eth3 down; ip link set eth3 name eth9",
            "ip link set eth9 name eth3; ip link set eth3 up",
            covers="ip.ipdev:interface",
        ),
        edited("the address has no name", "www", "/etc/hosts", "/www/d", covers="ip.ipname:other"),
        edited("the name has another address", "0.101", "/etc/hosts", "s/0.100/0.101/"),
        Way("a heartbeat cable is pulled", "eth1", cuts="eth1"),
        Way("the heartbeat disk fails", "shared-disk|slot", cuts="disk"),
    )
)

ORDERS = Scene(
    ways=(
        Way("the spare node is in standby", "maintenance mode", "hbmgr standby n2"),
        Way("the service is held", "held", "hbmgr hold web"),
        Way("the running instance is frozen", "frozen on n1", "hbmgr freeze-start web", nodes=("n1",)),
        Way("the agent has frozen it", "frozen", "svcmgr -s web freeze"),
        Way(
            "a takeover needs a person",
            "ask",
            "echo 'takeover = ask' >>$ETC/hb/hb.conf; hbmgr reload",
            "sed -i /^takeover/d $ETC/hb/hb.conf; hbmgr reload --force",
        ),
        Way("the daemon has ended", "n2", ends_daemon=True),
    )
)

FILES = Scene(
    ways=(
        synced(edited("the file has an error", "netmask", "$ETC/web.env", "s/= 24/= wide/")),
        synced(edited("the file is another one", "web.env", "$ETC/web.env", "/^start/d")),
        Way(
            "the application is disabled",
            "app#1.disable",
            sections="disable_on = n2",
            covers="resource.disable_on:node",
        ),
        Way(
            "the application is enabled only on n1",
            "app#1.disable",
            sections="disable = true\nenable_on = n1",
            covers="resource.enable_on:node",
        ),
        Way(
            "a boot would start it",
            "autostart_node",
            defaults="autostart_node = n2",
            covers="DEFAULT.autostart_node:node",
        ),
        Way(
            "the node is for production only",
            "PRD",
            "printf '[node]\\nenv = PRD\\n' >$ETC/node.conf",
            "rm $ETC/node.conf",
        ),
        edited(
            "the spare node is mistyped", "m2", "$ETC/web.env", "s/n1 n2/n1 m2/", BOTH, "DEFAULT.nodes:node"
        ),
    ),
    harmless=(
        *(
            Way(f"{name} names no node", sections=f"{name} = n9", covers=f"resource.{name}:node")
            for name in ("optional_on", "monitor_on", "always_on")
        ),
        *(
            Way(f"{name} names no node", defaults=f"{name} = far-{name}", covers=f"DEFAULT.{name}:node")
            for name in ("drpnode", "drpnodes", "encapnodes")
        ),
        Way(
            "a check is off",
            sections="[check#1]\ncheck = /bin/true\ndisable_on = n2",
            covers="check.disable_on:node",
        ),
    ),
)


def parents(name, says, value):
    return edited(
        name, says, "$ETC/web.env", f"s/^parents.*/parents = {value}/", BOTH, "DEFAULT.parents:service"
    )


RELATIONS = Scene(
    has_db=True,
    setup="mkdir /srv/db",
    defaults="parents = db",
    ways=(
        parents("the parent is pinned to the active node", "db", "db@n1"),
        parents("the parent's node does not exist", "n3 is no node", "db@n3"),
        parents("the parent is mistyped", "service DB", "DB"),
        parents("the service is its own parent", "itself", "web"),
        edited("the relations form a cycle", "cycle", "$ETC/db.env", "1aparents = web", BOTH),
        Way("the parent is frozen", "frozen on n2", "hbmgr freeze-stop db"),
        gone("/srv/db", "needs db|wait for parents"),
        *map(
            mistyped,
            ("children", "hard_affinity", "hard_anti_affinity", "soft_affinity", "soft_anti_affinity"),
        ),
        Way("the parent is off", "db, which runs nowhere", "hbmgr off db"),
    ),
)

FENCE_AGENT = Scene(
    fenced_by="agent",
    ways=(
        Way("the device does not answer", "strip", "touch $SHARED/strip/broken", "rm $SHARED/strip/broken"),
        gone("/usr/local/sbin/fence_strip", "fence_strip"),
    ),
)

FENCE_COMMAND = Scene(
    fenced_by="command",
    sections="""
[stonith#1]
type = callout
cmd@n1 = /usr/local/sbin/switch-off n2
cmd@n2 = /usr/local/sbin/switch-off n1
""",
    ways=(not_executable("/usr/local/sbin/switch-off", "stonith#1.cmd", "stonith.cmd:program"),),
)

# The stand-ins answer as the tools of a node that has no such objects.
DISKS = Scene(
    setup="""
cd /usr/local/sbin
for tool in mdadm zpool exportfs drbdsetup mount.nfs mount.cifs; do program $tool true; done
for tool in vgs lvs pvs; do program $tool 'echo Volume group \\"data\\" not found >&2; exit 5'; done
program drbdadm 'echo "data not defined in your config" >&2; exit 1'
""",
    ways=(
        on_spare("disk#1", "type = loop; file = /srv/none", "disk#1.file", "disk.file:file"),
        on_spare("disk#1", "type = lvm; vgname = data", "disk#1.vgname", "disk.vgname:other"),
        on_spare(
            "disk#1", f"type = md; uuid = {':'.join(['0123abcd'] * 4)}", "no disk here", "disk.uuid:other"
        ),
        on_spare("disk#1", "type = zpool; name = data", "disk#1.name", "disk.name:other"),
        on_spare("fs#1", "type = nfs; dev = filer:/a; mnt = /srv/a", "filer has no address", "fs.dev:host"),
        on_spare(
            "share#1", "type = nfs; path = /srv/none; opts = *(ro)", "share#1.path", "share.path:directory"
        ),
        on_spare("share#1", "type = nfs; path = /srv/www; opts = pc(ro)", "share#1.opts", "share.opts:other"),
        on_spare(
            "share#1",
            "type = nfs; path = /srv/www; opts = *(ro); keep_locks = true",
            "lose their locks",
            covers="",
        ),
        on_spare("disk#1", "type = drbd; res = data", "disk#1.res", "disk.res:other"),
    ),
)

COMPOSE = "type = compose; file = /srv/compose.yml"
MANAGERS = Scene(
    setup="""
program /usr/local/sbin/virsh 'echo "shut off (shutdown)"'
touch /srv/compose.yml; mkdir -p /etc/libvirt/qemu /etc/systemd/system; cd /etc/libvirt/qemu
echo "<domain><disk type='block'><source dev='/dev/sdzz'/></disk></domain>" >block.xml
echo "<domain><disk type='file'><source file='/srv/vm.img'/></disk></domain>" >image.xml
echo "<domain><interface type='bridge'><source bridge='br9'/></interface></domain>" >bridged.xml
ln -s /dev/null /etc/systemd/system/masked.service
""",
    ways=(
        on_spare("container#1", "type = kvm; name = none", "no machine none", "container.name:other"),
        on_spare("container#1", "type = kvm; name = block", "device /dev/sdzz", "container.name:other"),
        on_spare("container#1", "type = kvm; name = image", "file /srv/vm.img", "container.name:other"),
        on_spare("container#1", "type = kvm; name = bridged", "interface br9", "container.name:other"),
        on_spare("container#1", "type = compose; file = /srv/none.yml", "#1.file", "container.file:file"),
        on_spare("container#1", f"{COMPOSE}; overrides = b.yml", "#1.overrides", "container.overrides:file"),
        on_spare("container#1", f"{COMPOSE}; env_files = b.env", "#1.env_files", "container.env_files:file"),
        on_spare(
            "container#1", f"{COMPOSE}; directory = /srv/b", "#1.directory", "container.directory:directory"
        ),
        Way(
            "a unit of the node is missing",
            "node_units",
            sections="node_units = nosuch",
            covers="app.node_units:unit",
        ),
        on_spare("app#2", "unit = nosuch", "nosuch.service is not on", "app.unit:unit"),
        on_spare("app#2", "unit = masked", "is masked", "app.unit:unit"),
    ),
)


def untagged(engine, image, says, covers=""):
    spoil = f"{engine} tag {image} kept:1; {engine} rmi {image}"
    return Way(f"{engine} lacks {image}", says, spoil, f"{engine} tag kept:1 {image}", covers=covers)


PODMAN = Scene(
    has_engines=True,
    setup="""
podman import $SHARED/image.tar docker.io/library/work:1
mkdir /srv/volume; touch /srv/variables; ln -s /dev/null /srv/device; program /srv/bin/answers true
""",
    sections="""
[container#1]
type = podman
image = docker.io/library/work:1
command = /bin/work
netns = host
volume_mounts = /srv/volume:/volume:ro
devices = /srv/device:/dev/thing
run_args = --env-file /srv/variables --cgroup-parent=/$GROUP/{nodename}
check = /srv/bin/answers
""",
    ways=(
        synced(untagged("podman", "docker.io/library/work:1", "#1.image", "container.image:image")),
        gone("/srv/volume", "#1.volume_mounts", "container.volume_mounts:directory"),
        gone("/srv/device", "#1.devices", "container.devices:device"),
        synced(gone("/srv/variables", "#1.run_args", "container.run_args:other")),
        synced(not_executable("/srv/bin/answers", "#1.check", "container.check:program")),
    ),
)

# Images are compared by their layers and settings, so a second import alone gives the same image.
OTHER_IMAGE = "--change 'ENV VERSION=2' $SHARED/image.tar"

DOCKER = Scene(
    has_engines=True,
    setup="""
ln -s $(command -v docker) $(command -v dockerd) /srv/bin; touch /srv/variables
dockerd --data-root /srv/docker \\
    --storage-driver vfs --bridge none --iptables=false >$SHARED/logs/docker.$OSVC_NODENAME 2>&1 &
until docker info >/dev/null; do sleep 1; done
docker load -i $SHARED/saved.tar || docker import $SHARED/image.tar work:1
docker tag work:1 side:1; docker save -o $SHARED/saved.tar work:1
program /srv/bin/side 'case $1 in
start) docker run -d --pull never --name side --network host docker.io/library/side:1 /bin/work ;;
stop) docker rm -f side ;;
status) docker top side ;;
esac'
""",
    defaults="docker_exe = /srv/bin/docker\ndockerd_exe = /srv/bin/dockerd",
    sections="""
[container#1]
type = docker
run_image = docker.io/library/work:1
run_command = /bin/work
run_args = --network host --env-file /srv/variables
[app#2]
script = /srv/bin/side
start = 2
stop = 2
check = 2
containers = docker:side
""",
    ways=(
        synced(untagged("docker", "work:1", "#1.run_image", "container.run_image:image")),
        synced(Way("docker has another side:1", "image .*side:1", f"docker import {OTHER_IMAGE} side:1")),
        synced(untagged("docker", "side:1", "side:1 is missing")),
        synced(gone("/srv/variables", "#1.run_args", "container.run_args:other")),
        synced(gone("/srv/bin/docker", "DEFAULT.docker_exe", "DEFAULT.docker_exe:program")),
        synced(gone("/srv/bin/dockerd", "DEFAULT.dockerd_exe", "DEFAULT.dockerd_exe:program")),
        gone("/run/docker.sock", "docker daemon .* not running"),
    ),
)

SCENES = {name.lower(): value for name, value in globals().items() if isinstance(value, Scene)}
