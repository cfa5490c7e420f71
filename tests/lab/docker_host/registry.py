"""A registry on the client, whose images the test writes as files. Each has busybox and the stacks' programs.

Source: the Docker Registry HTTP API V2, and its image manifest of schema 2.
"""

import gzip
import hashlib
import io
import json
import platform
import tarfile
from collections.abc import Mapping, Sequence

from tests.lab.stacks.stack_files import ROWS, SERVE
from tests.lab.systemd_node import SystemdNode

HOST = "client:5000"
_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
_APPLETS = ("sh", "cat", "httpd", "wget", "sync", "timeout", "test", "touch", "rm", "chroot", "wc")
# A blob is held back while a file beside it says so.
_SERVER = f"""\
import hashlib, http.server, os, time
class Handler(http.server.SimpleHTTPRequestHandler):
    def handle(self):
        if self.rfile.peek(1).startswith(bytes([22])):  # containerd tries TLS until it gets a status line
            self.wfile.write(b"HTTP/1.0 400 Bad Request")
        else:
            super().handle()
    def guess_type(self, path):
        return "{_MANIFEST}" if "/manifests/" in path else "application/octet-stream"
    def do_GET(self):
        while os.path.exists(self.translate_path(self.path) + ".held"):
            time.sleep(0.2)
        super().do_GET()
os.chdir("/srv/registry")
http.server.ThreadingHTTPServer(("", 5000), Handler).serve_forever()
"""


def _layer(files: Mapping[str, bytes], links: Sequence[str] = ()) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mode = 0o755
            tar.addfile(entry, io.BytesIO(content))
        for name in links:
            entry = tarfile.TarInfo(f"bin/{name}")
            entry.type = tarfile.SYMTYPE
            entry.linkname = "busybox"
            tar.addfile(entry)
    return archive.getvalue()


def _digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


class Registry:
    """Its server runs as a unit of the client."""

    def __init__(self, client: SystemdNode) -> None:
        self._system = client.system
        self._root = client.system.root
        busybox = (self._root / "usr/bin/busybox").read_bytes()
        programs = {"bin/busybox": busybox, "bin/serve": SERVE.encode(), "www/cgi-bin/rows": ROWS.encode()}
        self._base = _layer(programs, _APPLETS)
        client.system.write({"srv/registry/serve.py": _SERVER, "srv/registry/v2/index.html": "{}"})
        client.run("systemd-run --quiet --unit registry python3 /srv/registry/serve.py")
        client.wait(f"curl --silent http://{HOST}/v2/", "{}")

    def publish(self, name: str, release: int, holds_last_layer: bool = False) -> None:
        """Give `name:latest` a new release, which is a layer above the common one."""
        layers = [self._base, _layer({"release": f"{release}\n".encode(), "name": name.encode()})]
        if holds_last_layer:
            layers.append(_layer({"late": f"{name} {release}".encode()}))
        config = {
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "os": "linux",
            "config": {"Cmd": ["/bin/serve"]},
            "rootfs": {"type": "layers", "diff_ids": list(map(_digest, layers))},
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": _MANIFEST,
            "config": self._blob(name, "container.image.v1+json", json.dumps(config).encode()),
            "layers": [
                self._blob(name, "image.rootfs.diff.tar.gzip", gzip.compress(layer, 1, mtime=0))
                for layer in layers
            ],
        }
        text = json.dumps(manifest)
        files = {f"manifests/{reference}": text for reference in ("latest", _digest(text.encode()))}
        if holds_last_layer:
            files[f"blobs/{manifest['layers'][-1]['digest']}.held"] = ""
        self._system.write({f"srv/registry/v2/{name}/{path}": text for path, text in files.items()})

    def release_layers(self) -> None:
        for path in self._root.glob("srv/registry/v2/*/blobs/*.held"):
            path.unlink()

    def _blob(self, name: str, kind: str, content: bytes) -> dict[str, object]:
        path = self._root / "srv/registry/v2" / name / "blobs" / _digest(content)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        return {"mediaType": f"application/vnd.docker.{kind}", "size": len(content), "digest": path.name}
