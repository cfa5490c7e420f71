"""The files of the event journal, and its entries as lines of JSON."""

import json
import math
import time
from pathlib import Path
from typing import Any

from opensvc_hb.core.model.journal_entry import TEXT_KEYS, Facts, JournalRecord
from opensvc_hb.core.model.replace import replace
from opensvc_hb.daemon.journal.old_entries import facts_from_text
from opensvc_hb.node.json_records import read_record

JOURNAL_NAME = "hb.journal"
# The most bytes read from one journal file. An earlier release may have exceeded `writer.ROTATE_AT_BYTES`.
FILE_BYTES_MAX = 64 << 20
ROTATED_FILES_MAX = 16  # readers look for more files than the writer keeps: it may once have kept more


def format_wall_time(at_s: float | None = None) -> str:
    """Format `at_s`, by default the current time, as RFC 3339 in UTC with milliseconds."""
    now_ms = time.time_ns() // 1_000_000 if at_s is None else round(at_s * 1000)
    return time.strftime(f"%Y-%m-%dT%H:%M:%S.{now_ms % 1000:03d}Z", time.gmtime(now_ms // 1000))


def wall_clock_s() -> float:
    """Return the wall clock in seconds since 1970, for programs that compare it with their own."""
    return time.time()


_JSON_ENCODER = json.JSONEncoder(ensure_ascii=True, separators=(",", ":"))


def encode_record(record: JournalRecord) -> bytes:
    """Return the line of a record, with its line end."""
    return _JSON_ENCODER.encode(record.as_json()).encode() + b"\n"


def decode_record(line: bytes) -> JournalRecord | None:
    """Return the record of a line, None if it is incomplete or foreign."""
    try:
        record_json = json.loads(line)
        text_fields: dict[str, Any] = {name: str(record_json[name]) for name in TEXT_KEYS}
        decision_inputs = tuple((name, str(value)) for name, value in record_json["inputs"].items())
        record = JournalRecord(float(record_json["at"]), inputs=decision_inputs, **text_fields)
        facts = (
            read_record(Facts, record_json["facts"]) if "facts" in record_json else facts_from_text(record)
        )
        has_valid_times = math.isfinite(record.at_s) and math.isfinite(facts.seconds or 0.0)
        return replace(record, facts=facts) if has_valid_times else None
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, OverflowError):
        return None


def copy_path(journal_path: Path, node: str) -> Path:
    """Return the newest file of this node's copy of a peer's journal, such as `hb.n2.journal`."""
    return journal_path.with_suffix(f".{node}{journal_path.suffix}")


def journal_files(path: Path) -> list[Path]:
    """Return the names that the files of a journal may have, newest first."""
    return [path, *(path.with_name(f"{path.name}.{number}") for number in range(1, ROTATED_FILES_MAX + 1))]
