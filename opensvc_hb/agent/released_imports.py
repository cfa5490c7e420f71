"""Lets a site's driver import `opensvc_hb.kernel` and `opensvc_hb.linux` as they were in the releases.

The released ARCHITECTURE.md advised these imports. `released_imports.ini` has today's names for them.
`drivers` installs the finder before it imports a site's driver. Our own code never uses the old names.
"""

from __future__ import annotations

import configparser
import importlib
import sys
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import Optional

KERNEL = "opensvc_hb.kernel"
NEW_PKG = "opensvc_hb.linux"


class ReleasedImports:
    """The finder and loader of the old modules. It comes last, so it never hides a module of today."""

    def __init__(self) -> None:
        self.table = configparser.ConfigParser(delimiters="=")
        self.table.optionxform = str  # type: ignore[assignment]  # names keep their case
        self.table.read_string(Path(__file__).with_suffix(".ini").read_text(encoding="utf-8"))

    def find_spec(self, name: str, *_: object) -> Optional[ModuleSpec]:
        package, _dot, module_name = name.rpartition(".")
        is_old = name == KERNEL or (package in (KERNEL, NEW_PKG) and module_name in self.table)
        return ModuleSpec(name, self, is_package=name == KERNEL) if is_old else None  # type: ignore[arg-type]

    def create_module(self, _spec: ModuleSpec) -> None:
        """Leave the creation to Python."""

    def exec_module(self, module: ModuleType) -> None:
        """Give a module all names of today's module, and the old names as well."""
        if module.__name__ == KERNEL:
            return
        renames = dict(self.table[module.__name__.rpartition(".")[2]])
        current_module = importlib.import_module(f"{NEW_PKG}.{renames.pop('module')}")
        vars(module).update({name: value for name, value in vars(current_module).items() if name[:2] != "__"})
        for old_name, new_name in sorted(renames.items(), key=lambda pair: "." in pair[0]):
            class_name, _, attribute_name = old_name.rpartition(".")
            new_module, _, name = new_name.rpartition(":")
            if class_name:
                setattr(getattr(module, class_name), attribute_name, _RenamedAttribute(name))
            else:
                source_module = (
                    importlib.import_module(f".{new_module}", NEW_PKG) if new_module else current_module
                )
                vars(module).update(dict.fromkeys((old_name, name), getattr(source_module, name)))


class _RenamedAttribute:
    """A class's attribute that reads the member with today's name."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        return getattr(owner if instance is None else instance, self._name)


def install() -> None:
    """Add the finder once. Modules that have kept their place get their old names at once."""
    if not any(isinstance(finder, ReleasedImports) for finder in sys.meta_path):
        finder = ReleasedImports()
        sys.meta_path.append(finder)
        for module_name in finder.table.sections():
            if finder.table[module_name]["module"] == module_name:
                finder.exec_module(importlib.import_module(f"{NEW_PKG}.{module_name}"))
