"""Makes an agent's `validate config` and `edit config` accept the keywords that only our daemon reads.

The daemon checks their values. Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import sys

KEYWORDS = {
    "DEFAULT": """parents children hard_affinity hard_anti_affinity soft_affinity soft_anti_affinity priority
        start_timeout stop_timeout recovery_stop_timeout pre_monitor_action restart_window max_moves
        move_window""",
    "hb": "failback",
    "check": "check timeout optional disable disable_on comment",
}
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


def accept_in_validation(service):
    """Patch a service of agent 1.8, which makes a new store for each validation. Older agents have none."""
    validate = getattr(service, "_validate_config", None)
    if validate is None:
        return

    def validate_with_ours(*args, **kwargs):
        __import__("svcDict")  # it is large, so other commands do not load it
        module = sys.modules["svcDict"]
        make_store = module.KeyDict

        def make_full_store(*store_args, **store_kwargs):
            store = make_store(*store_args, **store_kwargs)
            add_keywords(store, module.Keyword)
            return store

        module.KeyDict = make_full_store
        try:
            return validate(*args, **kwargs)
        finally:
            module.KeyDict = make_store

    service._validate_config = validate_with_ours
