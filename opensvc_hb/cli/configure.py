"""The actions of svcmgr on a service's file: get, set, unset, enable, disable, delete, create.

None takes the service's lock, and a frozen service may be configured. With --dry-run the result is only
judged. The words of a refusal are the agents'.
"""

import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from opensvc_hb.agent.config import edit_text as file_text
from opensvc_hb.agent.config.keywords import boolean, value_kind_of
from opensvc_hb.agent.config.names import SUFFIXES
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS, section_name_error
from opensvc_hb.agent.service import change as file_change
from opensvc_hb.agent.service.change import link_svcmgr_command
from opensvc_hb.agent.service.declared_keywords import find_keyword
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.relations import ServiceIndex, unknown_service_notices
from opensvc_hb.cli.svcmgr_options import CommandLine, UsageError
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, ExitCode, HbError
from opensvc_hb.parsing.ini import DEFAULT, parse, section_name
from opensvc_hb.parsing.text_file import MAX_BYTES, check_size, decode
from opensvc_hb.parsing.values import parse_value, quote_for_file

NO_PARAM_ERROR = "no parameter. set --param"
BAD_PARAM_ERROR = "malformed parameter. format as 'section.key'"


class _RefusedError(HbError):
    """The command line asks for something that the file cannot have."""


# Errors that are printed without time and level in front, as the OpenSVC agents do.
_PLAIN_ERRORS = (
    _RefusedError,
    file_text.MissingSectionError,
    file_text.MissingKeyError,
    file_text.UnwritableError,
    file_change.RefusedTextError,
    file_change.ChangedMeanwhileError,
    file_change.ServiceExistsError,
    file_change.BadNameError,
)

NEW_FILE_TEMPLATE = "[DEFAULT]\nservice_type = {service_type}\nnodes = {nodes}\n"


def handlers(loader: Loader, cmdline: CommandLine) -> Mapping[str, Callable[[str], int]]:
    """Return the function for each action on one service, by the action's name."""
    command = _ConfigActions(loader, cmdline)
    actions = (command.get, command.set, command.unset, command.enable, command.disable, command.delete)
    return {action.__name__: partial(_run_action, action) for action in (*actions, command.create)}


def _run_action(action: Callable[[str], None], svcname: str) -> int:
    try:
        action(svcname)
    except _PLAIN_ERRORS as error:
        sys.stderr.write(f"{error}\n")
        return int(ExitCode.FAILED)
    return int(ExitCode.DONE)


class _ConfigActions:
    """One command line on one service after another."""

    def __init__(self, loader: Loader, line: CommandLine) -> None:
        self.loader = loader
        self.line = line
        self.dry_run = line.has("dry-run")

    def get(self, svcname: str) -> None:
        """Print a keyword's value as written; with --eval, print the value that applies on this node."""
        parameters = self.line.values("param")
        if not parameters:
            raise _RefusedError(NO_PARAM_ERROR)
        if len(set(parameters)) > 1:
            raise UsageError("get prints one keyword: give --param once")
        section, key = file_change.split_parameter(parameters[0])
        if not section or not key:
            raise _RefusedError(BAD_PARAM_ERROR)
        config = self.loader.read_config(svcname)
        file = config.file
        if section not in file.sections:
            raise file_text.MissingSectionError(section)
        file_entry = file.own(section, key) or file.own(DEFAULT, key)
        if self.line.has("eval"):
            file_entry = file.lookup(section, key, config.scopes)
        if file_entry is None:
            raise file_text.MissingKeyError(section, key)
        keyword = find_keyword(self.loader.finder, config, file_entry.section, file_entry.keyword)
        value_text = parse_value(file_entry.value, value_kind_of(keyword)).text
        if self.line.has("eval"):
            try:
                value_text = config.text(file_entry, keyword).text
            except ValueError as error:
                raise ConfigurationError(file.path, file_entry.line, f"{section}.{key}", str(error)) from None
        sys.stdout.write(f"{value_text}\n")

    def set(self, svcname: str) -> None:
        """Set one keyword or several, all of them or none."""
        assignments = self._parse_assignments()
        force = self.line.has("force")
        config = self.loader.read_config(svcname)

        def edit(config_text: str) -> str:
            for section, key, raw_value in assignments:
                value = self._quoted_value(config, section, key, raw_value)
                try:
                    config_text = file_text.set_value(config_text, section, key, value, may_add_section=force)
                except file_text.MissingSectionError as error:
                    raise _RefusedError(f"{error} (--force adds it)") from None
            return config_text

        self._change(svcname, edit, [f"set {section}.{key} = {value}" for section, key, value in assignments])

    def _change(self, svcname: str, edit_text: Callable[[str], str], change_texts: list[str]) -> None:
        """Edit the service's file; with --dry-run, only validate the result and log the `change_texts`."""
        has_changed = file_change.change_file(self.loader, svcname, edit_text, self.dry_run)
        if has_changed and not self.dry_run:
            self._note_unknown_services(svcname)
        if self.dry_run:
            for change_text in change_texts:
                self.loader.log(svcname).info(change_text)

    def _note_unknown_services(self, svcname: str) -> None:
        for notice in unknown_service_notices(ServiceIndex(self.loader), self.loader.read_config(svcname)):
            sys.stderr.write(f"{notice} (notice)\n")

    def _quoted_value(self, config: ResolvedConfig, section: str, key: str, value: str) -> str:
        keyword = find_keyword(self.loader.finder, config, section, key.partition("@")[0])
        return quote_for_file(value, value_kind_of(keyword))

    def unset(self, svcname: str) -> None:
        parameters = self._parse_parameters()

        def edit_text(config_text: str) -> str:
            for section, key in parameters:
                config_text = file_text.unset_keyword(config_text, section, key)
            return config_text

        self._change(svcname, edit_text, [f"unset {section}.{key}" for section, key in parameters])

    def enable(self, svcname: str) -> None:
        self._write_disable(svcname, "False")

    def disable(self, svcname: str) -> None:
        self._write_disable(svcname, "True")

    def _write_disable(self, svcname: str, value: str) -> None:
        sections = self._selected_sections(svcname) or [DEFAULT]

        def edit_text(text: str) -> str:
            for section in sections:
                text = file_text.set_value(text, section, "disable", value, may_add_section=True)
            return text

        file_change.change_file(self.loader, svcname, edit_text, self.dry_run)
        log = self.loader.log(svcname)
        for section in sections:
            log.info(f"set {section}.disable = {value}")
        if value == "False" and DEFAULT not in sections and self._all_disabled(svcname):
            log.warning(f"{DEFAULT}.disable still disables every resource: enable without --rid lifts it")

    def _all_disabled(self, svcname: str) -> bool:
        try:
            config = self.loader.read_config(svcname)
            disable_keyword = find_keyword(self.loader.finder, config, DEFAULT, "disable")
            return boolean(config.value(DEFAULT, disable_keyword) or "no")
        except (ValueError, ConfigurationErrors):
            return False  # the file was valid a moment ago; the new error is reported elsewhere

    def delete(self, svcname: str) -> None:
        if not self.line.has("rid"):
            self.loader.file(svcname)
            sys.stderr.write("no resource flagged for deletion\n")
            return
        sections = self._selected_sections(svcname)
        change_texts = [f"delete {section}" for section in sections]
        self._change(svcname, lambda old_text: file_text.delete_sections(old_text, sections), change_texts)

    def create(self, svcname: str) -> None:
        """Make the file of a new service, and the link that makes its name a command."""
        has_keywords = self.line.has("param") or self.line.has("kw")
        assignments = self._parse_assignments() if has_keywords else []
        config_text, file_suffix = self._initial_text()
        try:
            for section, key, value in assignments:
                config_file = parse(config_text, self.line.options.get("config", "the template"), KEYS)
                config = ResolvedConfig(config_file, svcname, self.loader.node, self.loader.cluster_nodes)
                new_value = self._quoted_value(config, section, key, value)
                config_text = file_text.set_value(config_text, section, key, new_value, may_add_section=True)
            path = file_change.create_file(self.loader, svcname, config_text, file_suffix, self.dry_run)
        except ConfigurationErrors as error:
            raise _RefusedError(str(error)) from None
        if not self.dry_run:
            link_svcmgr_command(self.loader.root, svcname)
            self._note_unknown_services(svcname)
        sys.stdout.write(f"{path}\n")

    def _initial_text(self) -> tuple[str, str]:
        """Return the new file's text before --param applies, and its suffix."""
        config_source = self.line.options.get("config")
        if config_source is not None:
            if not config_source.strip():
                raise UsageError("--config: is empty")
            path = Path(config_source)
            with path.open("rb") as file:  # the path may be a pipe, or /dev/stdin
                config_text = decode(check_size(file.read(MAX_BYTES + 1), config_source), config_source)
            return config_text, path.suffix if path.suffix in SUFFIXES else SUFFIXES[0]
        nodes = self.loader.cluster_nodes or (self.loader.node,)
        environment = self.loader.node_configuration.environment
        return NEW_FILE_TEMPLATE.format(service_type=environment, nodes=" ".join(nodes)), SUFFIXES[0]

    def _parse_assignments(self) -> list[tuple[str, str, str]]:
        """Return (section, key, value) for each --param and --kw."""
        parameters = self._parse_parameters()
        new_values = list(self.line.values("value"))
        if len(new_values) != len(self.line.values("param")):
            raise _RefusedError("no value. set --value, once for each --param")
        for kw_option in self.line.values("kw"):
            keyword, equals_sign, value = kw_option.partition("=")
            if not equals_sign:
                raise _RefusedError(f"--kw {keyword}: no value. write SECTION.KEYWORD=TEXT")
            new_values.append(value)
        return [(section, key, value) for (section, key), value in zip(parameters, new_values)]

    def _parse_parameters(self) -> list[tuple[str, str]]:
        kw_names = [kw_option.partition("=")[0] for kw_option in self.line.values("kw")]
        params = [file_change.split_parameter(param) for param in (*self.line.values("param"), *kw_names)]
        if not params:
            raise _RefusedError(NO_PARAM_ERROR)
        if not all(section and key for section, key in params):
            raise _RefusedError(BAD_PARAM_ERROR)
        return params

    def _selected_sections(self, svcname: str) -> list[str]:
        """Return the sections that --rid names; an unknown name is refused."""
        rids = self.line.items("rid")
        if self.line.has("rid") and not rids:
            raise UsageError("--rid option requires an argument")
        all_rids = [section for section in self.loader.file(svcname).sections if section != DEFAULT]
        by_rid = {rid: [section for section in all_rids if _rid_matches(rid, section)] for rid in rids}
        unknown_rids = [rid for rid, sections in by_rid.items() if not sections]
        if unknown_rids:
            raise _RefusedError(f"no section and no family {', '.join(unknown_rids)} in this file")
        return [section for section in all_rids if any(section in sections for sections in by_rid.values())]


def _rid_matches(rid: str, section: str) -> bool:
    name = section_name(rid)
    return name == section or (not section_name_error(section) and name == section.partition("#")[0])
