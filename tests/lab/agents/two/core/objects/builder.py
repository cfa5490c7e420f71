"""Makes the resources of a service; groups that it does not know are left out."""

import importlib

import engine

from .svcdict import KEYS


def add_resource(service, group, section):
    if group in engine.KINDS:
        service.add(engine.KINDS[group](section, service.cd[section]))
        return
    written = service.cd[section]
    if KEYS[group].getkey("type") is None:
        return
    module = importlib.import_module(f"drivers.resource.{group}.{written.get('type', '').lower()}")
    driver = getattr(module, module.DRIVER_GROUP.capitalize() + module.DRIVER_BASENAME.capitalize())
    known = [word for word in written if word != "type" and KEYS[group].getkey(word, module.DRIVER_BASENAME)]
    service.add(driver(rid=section, **{word: written[word] for word in known}))


def add_resources(service):
    for group in ("ip", "fs", "app"):
        for section in sorted(service.cd):
            if section.partition("#")[0] == group:
                add_resource(service, group, section)
    return 0
