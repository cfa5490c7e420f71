"""Types commands of an OpenSVC agent on a lab node, each in a fork that has the agent's modules loaded.

    agent_typist.py parsers    prints {kind: {action: {option: whether it takes a value}}} as JSON
    agent_typist.py SOCKET     serves requests {"argv", "limit_s"}; answers {"status", "output"}

Loading takes most of the time of a command. The status is null if the command was killed at its limit.
"""

import contextlib
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import sys
import tempfile
import uuid
from pathlib import Path

TREE = Path("/usr/share/opensvc")
IS_2_1 = (TREE / "opensvc").exists()
LIBRARY = TREE / ("opensvc" if IS_2_1 else "lib")
PRELOADED_1_8 = (
    "nodeLinux",
    "svcBuilder",
    "svc",
    "svcDict",
    "resHbOpenHA",
    "resFsLinux",
    "resApp",
    "xmlrpcClient",
)
PRELOADED_2_1 = (
    "core.objects.vol",
    "core.objects.builder",
    "core.objects.svcdict",
    "opensvc_hb_orders",
    "core.node.nodedict",
    "core.objects.ccfg",
    "core.objects.ccfgdict",
    "core.collector.rpc",
    "drivers.resource.fs.ext4",
    "drivers.resource.app.forking",
    "drivers.resource.volume",
    "drivers.resource.sync.rsync",
)


def parsers():
    """Yield each kind of object with the agent's parser for it."""
    for path in sorted(LIBRARY.glob("commands/*/parser.py" if IS_2_1 else "*mgr_parser.py")):
        kind = path.parent.name if IS_2_1 else path.stem.partition("_")[0]
        module = importlib.import_module(".".join(path.relative_to(LIBRARY).with_suffix("").parts))
        if kind != "mgr":  # that module only has the parts that the others share
            yield kind, getattr(module, f"{kind.capitalize()}OptParser")()


def actions_of(parser):
    options_by_action = {action: [] for action in (*parser.deprecated_actions, *parser.actions_translations)}
    for section in parser.actions.values():
        for action, description in section.items():
            options_by_action[action] = description.get("options", [])
    return {
        action: {
            option.get_opt_string(): option.takes_value() for option in (*options, *parser.global_options)
        }
        for action, options in options_by_action.items()
    }


def preload():
    list(parsers())
    for name in PRELOADED_2_1 if IS_2_1 else PRELOADED_1_8:
        with contextlib.suppress(ModuleNotFoundError):  # a stand-in has few of them
            importlib.import_module(name)


def become_command(argv, output):
    """Run the agent's program in this process, and exit."""
    os.setsid()
    os.environ["OSVC_DETACHED"] = "1"  # for a stop, agent 2.1 would load itself again in a new session
    os.dup2(output.fileno(), 1)
    os.dup2(output.fileno(), 2)
    for module, name in (("env", "Env"), ("rcGlobalEnv", "rcEnv")):
        if module in sys.modules:  # the agents cache the output of tools for a session
            getattr(sys.modules[module], name).session_uuid = str(uuid.uuid4())
    sys.argv = argv
    try:
        runpy.run_path(str(LIBRARY / ("__main__.py" if IS_2_1 else f"{argv[0]}.py")), run_name="__main__")
    except SystemExit as end:
        os._exit(1 if end.code else 0)  # a normal exit would copy each page that the fork shares
    sys.exit(0)


def type_command(argv, limit_s):
    with tempfile.TemporaryFile() as output:
        child = os.fork()
        if child == 0:
            become_command(argv, output)
        descriptor = os.pidfd_open(child)
        has_ended = select.select([descriptor], [], [], limit_s)[0]
        os.close(descriptor)
        if not has_ended:
            os.killpg(child, signal.SIGKILL)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        output.seek(0)
        return {"status": status if has_ended else None, "output": output.read().decode(errors="replace")}


def serve(path):
    preload()
    gc.freeze()
    listener = socket.socket(socket.AF_UNIX)
    listener.settimeout(None)  # the agent has set a default
    listener.bind(f"{path}.new")
    listener.listen()
    Path(f"{path}.new").rename(path)
    while True:
        with listener.accept()[0] as connection:
            answer = type_command(**json.loads(connection.recv(65536)))
            connection.sendall(json.dumps(answer).encode() + b"\n")


if __name__ == "__main__":
    sys.path[0] = str(LIBRARY)
    if sys.argv[1] == "parsers":
        print(json.dumps({kind: actions_of(parser) for kind, parser in parsers()}))
    else:
        serve(sys.argv[1])
