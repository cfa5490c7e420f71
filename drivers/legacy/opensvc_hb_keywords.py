"""Makes an agent's `validate config` and `edit config` accept the keywords that only we read.

The daemon checks their values. Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

KEYWORDS = {
    "DEFAULT": """parents children hard_affinity hard_anti_affinity soft_affinity soft_anti_affinity priority
        start_timeout stop_timeout recovery_stop_timeout pre_monitor_action restart_window max_moves
        move_window disk_timeout scsi_reserve""",
    "fs": "scsi_reserve",
    "disk": "scsi_reserve",
    "stonith": "type cmd",
    "hb": "failback",
    "check": "check timeout optional disable disable_on comment",
}
TYPE_SPELLINGS = ("OpenHA", "openHA", "OPENHA")
TEXT = "The heartbeat reads this keyword: see svc.env(5)."


def add_keywords(store, keyword_class):
    """Add those of our keywords to an agent's store that it does not have."""
    for section, names in KEYWORDS.items():
        for name in names.split():
            if store[section].getkey(name) is None:
                store += keyword_class(section, name, at=True, text=TEXT)
    action = store["DEFAULT"].getkey("monitor_action")
    if action is not None:  # the daemon has other actions than the agent
        action.strict_candidates = False
    hb_type = store["hb"].getkey("type")
    if hb_type is not None and hb_type.candidates:  # agent 1.8 runs each spelling, but validates only one
        hb_type.candidates = tuple(hb_type.candidates) + TYPE_SPELLINGS
