"""Finds the driver that serves a section.

They are found by path: `resource/<group>/<type>.py` below the site's own `etc/opensvc/drivers/`, then below
ours. A driver that cannot be imported is reported where it is needed, never taken for absent.
"""

import contextlib
import importlib
import importlib.util
import sys
import threading
import zlib
from collections.abc import Callable, Collection, Iterator
from itertools import chain
from pathlib import Path
from types import ModuleType
from typing import NamedTuple, Self, TypeVar

import opensvc_hb
from opensvc_hb.agent.resource import Keyword, Resource
from opensvc_hb.errors import plain_text
from opensvc_hb.linux.process.kept_code import KEPT_CODE
from opensvc_hb.node.paths import join_cached

T = TypeVar("T")
DRIVERS_PACKAGE = "opensvc_hb.drivers"
BUILTIN_FOLDER = Path(opensvc_hb.__file__).parent / "drivers"
# The prefix of the package name under which a site's folder is imported; a checksum of the path follows.
SITE_PACKAGE = "opensvc_hb_site_drivers"
AUTO_TYPE = "auto"  # the default `type` of a section, if its group has a driver of this name

# The old section names, such as [loop#N], that newer OpenSVC agents merged into [disk#N].
_DISK_FAMILIES = ("loop", "vg", "drbd", "vdisk", "vmdg", "pool")


def group_of(family: str) -> str:
    return "disk" if family in _DISK_FAMILIES else family


SITE_TIMEOUT_S = 10.0  # time limit for a site's driver to be imported, or to create a resource


# The exceptions that a driver may raise anywhere. They fail the driver's own service, and no other.
DRIVER_ERRORS = (Exception, SystemExit, GeneratorExit)


def format_fault(error: BaseException) -> str:
    """Return what a driver raised, and where, in one line."""
    import traceback

    frames = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    driver_frames = [location for location in frames if "/drivers/resource/" in location[0]]
    error_text = plain_text(error)
    filename, line = (driver_frames or frames or [("", 0)])[-1]
    if filename == __file__:
        return str(error)  # `call_site_driver` raised the error, and its text already names the file
    if isinstance(error, SyntaxError) or not filename:
        return error_text  # a SyntaxError's text includes its location
    return f"{error_text} ({filename}:{line})"


def call_site_driver(module: str, function: Callable[[], T]) -> T:
    """Call driver code while services are loaded; a site's code is first tried in a child process.

    All services wait for this call, so code that hangs or kills the child (os._exit, a crashing library) is
    not run here. The trial is skipped if other threads exist, because the fork itself could hang.
    """
    if module.startswith(SITE_PACKAGE) and threading.active_count() == 1:
        _try_in_child(function, getattr(sys.modules.get(module), "__file__", "at its import"))
    return function()


def _try_in_child(function: Callable[[], object], file: str) -> None:
    from opensvc_hb.agent.support.parallel import run_forked

    def call() -> None:
        with contextlib.suppress(*DRIVER_ERRORS):  # the parent repeats the call and reports the error
            function()

    (trial,) = run_forked([call], SITE_TIMEOUT_S)
    if trial.problem:
        raise ChildProcessError(f"its trial in another process has failed: {trial.problem} ({file})")


def is_builtin(resource: Resource) -> bool:
    return type(resource).__module__.startswith(f"{DRIVERS_PACKAGE}.")


class NoDriver(NamedTuple):
    """No driver serves the section, for a `reason`; `is_broken` means that one exists but is unusable."""

    reason: str
    is_broken: bool = False
    type_choices: str = ""  # the types to choose from, if the section needs one and names none


DriverChoice = type[Resource] | NoDriver


def selecting_keyword(driver: DriverChoice) -> str:
    """Return the keyword that selects a driver in a section without `type`."""
    if isinstance(driver, NoDriver):
        return ""
    name = driver.__module__.rpartition(".")[2]
    return name if any(keyword.required and keyword.name == name for keyword in driver.keywords) else ""


class DriverFinder:
    """Finds and caches drivers, a site's own before ours, and imports only those that are needed."""

    def __init__(self, site_folder: Path | None = None) -> None:
        self._roots: list[tuple[str, Path]] = []
        if site_folder is not None:  # the folder need not exist yet: it may be created later
            name = f"{SITE_PACKAGE}_{zlib.crc32(str(site_folder).encode('utf-8', 'surrogateescape')):08x}"
            if name not in sys.modules:
                _register_package(name, site_folder)
            self._roots.append((name, site_folder))
        self._roots.append((DRIVERS_PACKAGE, BUILTIN_FOLDER))
        self._listing_cache: dict[Path, tuple[int, list[str]]] = {}
        self._driver_cache: dict[tuple[str, str, str], DriverChoice | None] = {}

    @classmethod
    def for_inspection(cls) -> Self:
        """Return a finder of our drivers that also works without the embedded agent's package.

        The daemon's package has a copy of them, by which it checks the services of an installed agent.
        """
        finder = cls()
        if (BUILTIN_FOLDER / "inspection/resource/__init__.py").exists():
            finder._roots = [(f"{DRIVERS_PACKAGE}.inspection", BUILTIN_FOLDER / "inspection")]
        return finder

    def choose(self, family: str, type_text: str, section_keys: Collection[str] = ()) -> DriverChoice:
        """Return the driver for a section of this family and `type` ("" if absent).

        `type` is optional if a driver declares no types, or a keyword such as `unit` selects the driver.
        """
        group_name = group_of(family)
        type_name = type_text.strip().lower()
        module_stems = self._stems(group_name)
        if not type_name:
            selected_driver = self._selected_by_keyword(family, module_stems, section_keys)
            if selected_driver is not None:
                return selected_driver
        broken_drivers: list[NoDriver] = []
        broken_of_type: list[NoDriver] = []
        type_names: set[str] = set()
        for stem, driver in self._candidates(group_name, module_stems, type_name):
            if isinstance(driver, NoDriver):
                broken_drivers.append(driver)
                if stem == type_name:
                    broken_of_type.append(driver)
                continue
            if (selecting_keyword(driver) and stem != type_name) or family not in driver.sections:
                continue
            if _serves_type(driver, family, type_name):
                # A driver without `types` serves every type, except one whose own driver is broken.
                return broken_of_type[0] if broken_of_type and not driver.types else driver
            type_names.update(driver.types)
        if broken_drivers:
            return broken_drivers[0]
        if not type_name and AUTO_TYPE in type_names:
            return self.choose(family, AUTO_TYPE)
        return _missing_driver(family, type_text, type_names)

    def _selected_by_keyword(
        self, family: str, stems: list[str], section_keys: Collection[str]
    ) -> DriverChoice | None:
        for stem in stems:
            if stem in section_keys:
                driver = self.choose(family, stem)
                if selecting_keyword(driver):
                    return driver
        return None

    def _candidates(
        self, group_name: str, stems: list[str], type_name: str
    ) -> Iterator[tuple[str, DriverChoice]]:
        """Import a group's drivers one by one, first the one named after the type; yield stem and driver."""
        our_stems = self._names_in(self._roots[-1][1], group_name)  # first: a site's import may hang
        for stem in sorted(stems, key=lambda name: (name != type_name, name not in our_stems, name)):
            for package, _ in self._roots:
                driver = self._load(package, group_name, stem)
                if driver is not None:
                    yield stem, driver

    def internal(self, group_name: str, module_name: str) -> type[Resource]:
        """Return a built-in driver that no section selects, such as the driver of the implicit sync."""
        driver = self._load(self._roots[-1][0], group_name, module_name)
        if isinstance(driver, type):
            return driver
        raise AssertionError(f"our own driver {group_name}/{module_name} cannot be loaded: {driver}")

    def all(self, groups: Collection[str] | None = None, builtin_only: bool = False) -> list[DriverChoice]:
        """Return all drivers, or those of some groups; one that cannot be imported is `NoDriver`."""
        drivers: list[DriverChoice] = []
        roots = self._roots[-1:] if builtin_only else self._roots
        for package, folder in roots:
            # the folder of built-in drivers is missing if the embedded agent is not installed
            for group in sorted(path.name for path in folder.glob("resource/*") if path.is_dir()):
                if groups is None or group in groups:
                    drivers += filter(None, (self._load(package, group, stem) for stem in self._stems(group)))
        return drivers

    def _stems(self, group_name: str) -> list[str]:
        return sorted(set(chain.from_iterable(self._names_in(top, group_name) for _, top in self._roots)))

    def _names_in(self, top: Path, group_name: str) -> list[str]:
        """Return the names of a group's drivers, cached until their folder changes."""
        folder = join_cached(top, "resource", group_name)
        kept_stems = KEPT_CODE.stems_in(folder)
        if kept_stems is not None:  # an upgrade may have added or removed files since
            return [stem for stem in kept_stems if not stem.startswith("_")]
        try:
            mtime_ns = folder.stat().st_mtime_ns
        except OSError:
            return []
        cached_listing = self._listing_cache.get(folder)
        if cached_listing is None or cached_listing[0] != mtime_ns:
            module_stems = [path.stem for path in folder.glob("*.py") if not path.name.startswith("_")]
            cached_listing = self._listing_cache[folder] = (mtime_ns, module_stems)
        return cached_listing[1]

    def _load(self, package: str, group_name: str, module_name: str) -> DriverChoice | None:
        cache_key = (package, group_name, module_name)
        if cache_key not in self._driver_cache:
            folder = dict(self._roots)[package]
            path = folder / "resource" / group_name / f"{module_name}.py"
            name = f"{package}.resource.{group_name}.{module_name}"
            kept_stems = KEPT_CODE.stems_in(path.parent)
            exists = path.exists() if kept_stems is None else module_name in kept_stems
            self._driver_cache[cache_key] = _import_driver(name, path) if exists else None
        return self._driver_cache[cache_key]


def _serves_type(driver: type[Resource], family: str, type_name: str) -> bool:
    # An old section name such as [loop#1] already selects the driver, so `type` is not compared.
    return not driver.types or family in _DISK_FAMILIES or type_name in driver.types


def _missing_driver(family: str, type_text: str, known_types: Collection[str]) -> NoDriver:
    listed = ", ".join(sorted(known_types))
    if known_types and not type_text.strip():
        return NoDriver(f"type must be set (one of {listed})", type_choices=listed)
    if known_types:
        return NoDriver(f"no driver for type '{type_text}' (have {listed})")
    if type_text:
        return NoDriver(f"no driver for {family} type {type_text}")
    return NoDriver(f"no driver for {family}")


def _import_driver(name: str, path: Path) -> DriverChoice | None:
    """Import a file, and return its driver; None if it defines no resource."""
    try:
        module = call_site_driver(name, lambda: importlib.import_module(name))
    except DRIVER_ERRORS as error:  # a driver may raise anything
        return NoDriver(f"driver {path} cannot be loaded: {format_fault(error)}", is_broken=True)
    subclasses = [
        value
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, Resource) and value.__module__ == module.__name__
    ]
    if not subclasses:
        return None
    problem = _check_driver_attrs(subclasses[0])
    return NoDriver(f"driver {path} cannot be used: {problem}", is_broken=True) if problem else subclasses[0]


def _check_driver_attrs(driver: type[Resource]) -> str:
    """Return an error if a driver's malformed attributes would break the driver search, else ""."""
    for name in ("types", "sections"):
        values = getattr(driver, name)
        if not isinstance(values, tuple) or not all(isinstance(text, str) for text in values):
            return f'{name} must be a tuple of texts, such as ("flag",)'
    if not all(isinstance(keyword, Keyword) for keyword in driver.keywords or ()):
        return "keywords must be a tuple of Keyword"
    return ""


def _register_package(name: str, folder: Path) -> None:
    """Register a folder in `sys.modules` as a package with this name."""
    init_py = folder / "__init__.py"
    if init_py.exists():
        spec = importlib.util.spec_from_file_location(name, init_py, submodule_search_locations=[str(folder)])
        assert spec is not None, "a file's location always gives a spec"
        assert spec.loader is not None, "a file's spec always has a loader"
        module = importlib.util.module_from_spec(spec)
        sys.modules[name] = module
        spec.loader.exec_module(module)
    else:
        module = ModuleType(name)
        module.__path__ = [str(folder)]
        sys.modules[name] = module
