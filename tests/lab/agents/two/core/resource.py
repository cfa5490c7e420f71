"""The base of drivers."""


class Resource:
    default_optional = is_standby = False

    def __init__(self, rid=None, type=None, **ignored):
        self.rid, self.label, self.svc, self.disabled = rid, type, None, False
        self.optional = self.default_optional
        self.status_logs = []

    def status(self, **kwargs):
        self.status_logs = []
        return self._status()

    def status_log(self, text, level="warn"):
        self.status_logs.append(f"{level}: {text}")
