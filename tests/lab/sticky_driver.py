"""A site's driver whose stop can be made to fail."""

DRIVER = '''"""A driver of the site: a file that stands for something held."""
from pathlib import Path
from opensvc_hb.agent.resource import Keyword, Resource, Status


class Sticky(Resource):
    """Up while its path exists."""

    group = type_name = "fs"
    types = ("sticky",)
    sections = ("fs",)
    keywords = (Keyword("type", "sticky", required=True), Keyword("path", "Its path.", convert=Path))

    @property
    def label(self):
        """Its path."""
        return str(self.options["path"])

    def status(self):
        """Does it exist?"""
        return Status.UP if self.options["path"].exists() else Status.DOWN

    def start(self):
        """Make it."""
        self.options["path"].touch()

    def stop(self):
        """Remove it, if it is a file."""
        if self.options["path"].is_file():
            self.options["path"].unlink()
'''
