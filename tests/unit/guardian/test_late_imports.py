"""An upgrade replaces the files of a daemon and a guardian that run. Neither may read one of them later."""

import pytest

from tests.unit.child_python import run_python

# Runs each import of our package inside a function of a loaded module, while no file can be found.
PROGRAM = """
import ast, importlib, pathlib, sys
main = importlib.import_module(sys.argv[1])
if hasattr(main, "KEPT_FOLDERS"):
    main.KEPT_CODE.keep(main.KEPT_FOLDERS)

class NoFiles:
    def find_spec(self, name, _path=None, _target=None):
        assert not name.startswith("opensvc_hb"), f"{name} is read from the disk"

sys.meta_path.insert(sys.meta_path.index(importlib.machinery.BuiltinImporter), NoFiles())
checked = set()
while names := {name for name in sys.modules if name.startswith("opensvc_hb")} - checked:
    checked |= names
    for name in names:
        source = pathlib.Path(sys.modules[name].__file__).read_text()
        if "    from opensvc_hb" not in source and "    import opensvc_hb" not in source:
            continue
        for function in ast.walk(ast.parse(source)):
            for node in ast.walk(function) if isinstance(function, ast.FunctionDef) else ():
                if isinstance(node, (ast.Import, ast.ImportFrom)) and "opensvc_hb" in ast.unparse(node):
                    exec(ast.unparse(node), {})
print(len(checked))
"""


@pytest.mark.slow
@pytest.mark.parametrize("module", ["opensvc_hb.daemon.main", "opensvc_hb.guardian.process"])
def test_process_has_all_its_modules_from_its_start(module):
    assert int(run_python(PROGRAM, module)) > 20


# What Python 3.15's library imports at its first use, with the only callers. The guardian has none of them.
NEVER_USED = {
    "copy": "dataclasses.asdict, UserDict.copy",
    "heapq": "Counter.most_common",
    "inspect": "a context manager as a decorator",
    "shutil": "Path.copy",
    "sysconfig": "ctypes.pythonapi on other systems",
}
LAZY_MODULES = """
import sys, opensvc_hb.guardian.process
print(*{name.partition(".")[0] for name in getattr(sys, "lazy_modules", ())} - sys.modules.keys())
"""


@pytest.mark.slow
def test_guardian_has_each_module_that_the_standard_library_would_import_for_it_later():
    assert set(run_python(LAZY_MODULES, options=("-S", "-E")).split()) - NEVER_USED.keys() == set()
