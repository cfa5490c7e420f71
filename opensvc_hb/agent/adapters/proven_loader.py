"""Loads the version under which a service last ran, if the service's own file has an error.

Otherwise a tool that deploys one typing error to all nodes would prevent each takeover. Only the daemon's
actions use this loader; a command shows the error.
"""

from pathlib import Path

from opensvc_hb.agent.adapters.declaration import is_hb_disabled, read_declaration
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.saved_config import has_same_content
from opensvc_hb.errors import HbError
from opensvc_hb.node import proven_files
from opensvc_hb.parsing.ini import read


class ProvenLoader(Loader):
    """Reads the proven copy of each file whose errors would prevent a start."""

    def _source_of(self, svcname: str) -> Path:
        path = self.path_of(svcname)
        copy = proven_files.copy_path(self.root, path)
        if not copy.exists() or has_same_content(copy, path):
            return path
        try:
            nodes = self._config_at(svcname, copy).nodes
        except HbError:
            return path
        if self._has_fatal_error(svcname, path, nodes) and not self._has_fatal_error(svcname, copy, nodes):
            return copy
        return path

    def _config_at(self, svcname: str, path: Path) -> ResolvedConfig:
        return ResolvedConfig(read(path, known=KEYS), svcname, self.node, self.cluster_nodes)

    def _has_fatal_error(self, svcname: str, path: Path, proven_nodes: tuple[str, ...]) -> bool:
        """Tell whether a file has an error, and could not start the service on each of its former nodes."""
        try:
            config = self._config_at(svcname, path)
            if not any(config.file.sections.values()) or is_hb_disabled(config):
                return False  # an operator who empties or disables a file wants no start
            validation = self.check_file(svcname, config.file)
            declaration = read_declaration(config)
        except HbError:
            return True
        if declaration is not None and declaration.obstacle:
            return True
        has_lost_node = not set(proven_nodes) <= set(config.nodes)
        return bool(validation.errors) and (validation.service is None or has_lost_node)
