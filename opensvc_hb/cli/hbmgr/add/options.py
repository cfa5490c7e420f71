"""The options of `hbmgr add`."""

from __future__ import annotations

import argparse

from opensvc_hb.cli.hbmgr.arguments import add_flag, add_repeated, add_single, add_value, as_list


def add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_repeated(parser, "--unit", "UNIT", "a systemd unit; several start in this order")
    add_single(parser, "--container", "NAME", "a container that podman or docker has here")
    add_single(parser, "--image", "IMAGE", "for a new container of podman's")
    add_repeated(parser, "--compose", "FILE", "a compose file; it joins a service that exists")
    add_flag(parser, "--all-stacks", "each compose stack that runs here without a service")
    add_single(parser, "--script", "FILE", "called with start, stop or status")
    add_single(parser, "--vm", "NAME", "a virtual machine of libvirt's")
    add_single(parser, "--disk", "DEVICE", "with its data; all nodes see it")
    add_repeated(parser, "--mount", "DIRECTORY", "that moves to the disk; may be repeated")
    add_flag(parser, "--mkfs", "make an ext4 if the disk is blank")
    add_flag(parser, "--move-data", "move its volumes and other data there, too")
    add_single(parser, "--data-from", "NODE|disk", "whose data count if several have some")
    add_repeated(parser, "--ip", "ADDRESS", "that moves with it")
    add_repeated(parser, "--kw", "SECTION.KEYWORD=TEXT", "what else it says")
    add_repeated(parser, "--check", "COMMAND", "exits with 0 on a fit node")
    add_single(parser, "--app-check", "URL|COMMAND", "succeeds while the application answers")
    add_value(parser, "--failback", "SECONDS", "after which it returns to its first node")
    add_value(
        parser, "--after", "SVC[,SVC...]", "start it after these", action="extend", type=as_list, default=[]
    )
    add_flag(parser, "--start", "start it, too")
    add_flag(parser, "--sync", "give the other nodes its settings and images, without a question")
    add_flag(parser, "--dry-run", "show the file and the steps; write nothing")
