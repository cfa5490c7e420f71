"""Compose stacks with the structures of real ones, and the busybox image that they all run.

A container serves /cgi-bin/rows?WORD: it appends the word to each folder of $FOLDERS, prints a line for each
folder, and passes the request on to each host of $BEHIND. So one request to the proxy reaches all data.
"""

import json
from collections.abc import Mapping

SERVE = """\
#!/bin/sh
trap 'exit 0' TERM
httpd -f -p "${PORT:-80}" -h /www &
wait $!
"""
ROWS = """\
#!/bin/sh
printf 'Content-Type: text/plain\\r\\n\\r\\n'
for folder in $FOLDERS; do
    if [ -n "$QUERY_STRING" ] && [ -z "$ONLY_READS" ]; then
        echo "$QUERY_STRING" >>"$folder/rows"
        sync "$folder/rows" "$folder"
    fi
    echo "$NAME:$folder release=$(cat /release)" $(cat "$folder/rows")
done
for host in $BEHIND ${PATH_INFO#/}; do
    timeout 10 wget -q -O - "http://$host/cgi-bin/rows?$QUERY_STRING" || echo "unreachable $host"
done
"""
# Makes the image $1 of the release $2; further arguments are options of `docker import`.
MAKE_IMAGE = """\
#!/bin/sh -e
name=$1; echo "$2" >/root/tree/release; shift 2
tar --create --directory /root/tree . | docker import "$@" - "$name"
"""
PREPARE_IMAGES = """
mkdir -p /root/tree/bin /root/tree/tmp; cp /bin/busybox /root/tree/bin/
for applet in sh cat httpd wget sync timeout true touch pidof; do ln -sf busybox /root/tree/bin/$applet; done
/root/make-image app 1; /root/make-image setup 1; /root/make-image shop 1 --change 'VOLUME /var/www/uploads'
"""
EDGE = {"edge": {"external": True}}


def server(name: str, folders: str = "", behind: str = "", **more: object) -> dict[str, object]:
    environment = {"NAME": name, "FOLDERS": folders, "BEHIND": behind, **more.pop("environment", {})}
    source = {} if "build" in more else {"image": "app", "pull_policy": "never"}
    return {**source, "command": ["/bin/serve"], "restart": "always", "environment": environment, **more}


def plain_stack(name: str) -> dict[str, object]:
    """Return an application behind the proxy, with a database in its own network."""
    return {
        "services": {
            name: server(name, "/files", "db", networks=["default", "edge"], volumes=["./files:/files"]),
            "db": server(f"{name}-db", "/var/lib/db", volumes=["db:/var/lib/db"]),
        },
        "volumes": {"db": {}},
        "networks": EDGE,
    }


# The proxy makes the network `edge`, so it comes first.
PROXY = {
    "services": {
        "proxy": server(
            "proxy",
            "/certificates",
            ports=["80:80"],
            networks=["edge"],
            volumes=["./certificates:/certificates", "/var/run/docker.sock:/var/run/docker.sock:ro"],
        )
    },
    "networks": {"edge": {"name": "edge"}},
}
# The image declares a volume, which has no name. The database is reached by a network that was made by hand.
SHOP = {
    "services": {
        "shop": server("shop", "/var/www/uploads", "tables", image="shop", networks=["edge", "back"])
    },
    "networks": {**EDGE, "back": {"external": True}},
}
TABLES = {
    "services": {"tables": server("tables", "/var/lib/db", networks=["back"], volumes=["db:/var/lib/db"])},
    "volumes": {"db": {}},
    "networks": {"back": {"external": True}},
}
# It reads another stack's volume.
BACKUP = {
    "services": {
        "backup": server(
            "backup", "/source", environment={"ONLY_READS": "1"}, networks=["edge"], volumes=["db:/source:ro"]
        )
    },
    "volumes": {"db": {"external": True, "name": "tables_db"}},
    "networks": EDGE,
}
# Variables, a name of its own, a health check, and a job whose image no running container has.
PHOTOS = {
    "name": "gallery",
    "services": {
        "migrate": {"image": "setup", "pull_policy": "never", "command": ["true"]},
        "photos": server(
            "photos",
            "/library",
            networks=["edge"],
            volumes=["${LIBRARY}:/library", "/etc/hosts:/etc/node-hosts:ro"],
            depends_on={"migrate": {"condition": "service_completed_successfully"}},
            healthcheck={"test": ["CMD", "pidof", "httpd"], "interval": "20s"},
        ),
    },
    "networks": EDGE,
}
# A built image, a fixed subnet and address, and a volume below /usr/share.
SEARCH = {
    "services": {
        "search": server("search", behind="172.28.5.9", networks=["edge", "inner"]),
        "index": server(
            "index",
            "/usr/share/index/data",
            build="./index",
            networks={"inner": {"ipv4_address": "172.28.5.9"}},
            volumes=["index:/usr/share/index/data"],
        ),
    },
    "volumes": {"index": {}},
    "networks": {**EDGE, "inner": {"internal": True, "ipam": {"config": [{"subnet": "172.28.5.0/24"}]}}},
}
# Its own directory is its data.
VAULT = {
    "services": {
        "vault": server("vault", "/data", container_name="vault", networks=["edge"], volumes=["./:/data"])
    },
    "networks": EDGE,
}
# It lives in the network of another stack's container.
TUNNEL = {
    "services": {
        "tunnel": server(
            "tunnel",
            "/state",
            environment={"PORT": "81"},
            network_mode="container:vault",
            volumes=["./state:/state"],
        )
    }
}
STACKS = {
    "proxy": PROXY,
    "blog": plain_stack("blog"),
    "tables": TABLES,
    "shop": SHOP,
    "backup": BACKUP,
    "photos": PHOTOS,
    "search": SEARCH,
    "vault": VAULT,
    "tunnel": TUNNEL,
}
# The hosts behind the proxy, each with the folders that its answer shows.
FOLDERS = {
    "blog": ["blog:/files", "blog-db:/var/lib/db"],
    "shop": ["shop:/var/www/uploads", "tables:/var/lib/db"],
    "backup": ["backup:/source"],
    "photos": ["photos:/library"],
    "search": ["index:/usr/share/index/data"],
    "vault": ["vault:/data"],
    "vault:81": ["tunnel:/state"],
}
FURTHER_FILES = {
    "opt/photos/.env": "LIBRARY=/srv/library\n",
    "opt/search/index/Dockerfile": "FROM app\nRUN touch /built\n",
}
PROGRAMS = {"root/tree/bin/serve": SERVE, "root/tree/www/cgi-bin/rows": ROWS, "root/make-image": MAKE_IMAGE}


def stack_files(stacks: Mapping[str, object]) -> dict[str, str]:
    return {f"opt/{name}/compose.yaml": json.dumps(stack, indent=1) for name, stack in stacks.items()}
