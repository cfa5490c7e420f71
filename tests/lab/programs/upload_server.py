"""A web site whose files belong together: SQLite, its attachments, a git repository and a Maildir.

PUT /NUMBER is confirmed when all its writes are on the disk. GET / returns the files that another program has
changed while this server ran, each one once.

    upload_server.py                 serve
    upload_server.py live|kept       print the writes that the files and folders on the input contain
"""

import contextlib
import http.server
import os
import re
import shutil
import socketserver
import sqlite3
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

SITE, ATTACHMENTS = FOLDERS = (Path("/var/lib/web"), Path("/var/lib/web-attachments"))
DATABASE, REPOSITORY, MAILDIR = SITE / "site.db", SITE / "pages.git", SITE / "Maildir"
# So many uploads lie between two of these. A start of git costs a slow machine much.
MAIL_STEP, COMMIT_STEP, REPACK_STEP = 10, 50, 500
# With a file for each upload, a slow machine would soon need more than the manual's 15 s for a copy.
ATTACHMENT_STEP = MAIL_STEP
COMMIT = """\
commit refs/heads/main
committer site <site@example.org> now
data <<END
commit:{number}
END
{parent}
"""


def writes_of(number):
    """Return the lasting writes of an upload. Every second mail is deleted later."""
    steps = {"row": 1, "attachment": ATTACHMENT_STEP, "mail": 2 * MAIL_STEP, "commit": COMMIT_STEP}
    return {f"{kind}:{number}" for kind, step in steps.items() if number % step == 0}


def files_below(path):
    if not os.path.isdir(path):
        return [str(path)]
    return [os.path.join(folder, name) for folder, _, names in os.walk(path) for name in names]


def git(*words, repository=REPOSITORY, text="", **variables):
    argv = ["git", "-c", "core.fsync=all", f"--git-dir={repository}", *words]
    environment = {**os.environ, **variables}
    return subprocess.run(
        argv, input=text.encode(), stdout=subprocess.PIPE, env=environment, check=True
    ).stdout


class Ledger:
    """Knows how this server has left each file."""

    def __init__(self, folders):
        self._folders = folders
        self._marks = self._marks_below(folders)
        self._foreign_changes = set()

    @contextlib.contextmanager
    def changing(self, *paths):
        """Return the context in which the server changes these files or folders."""
        before = self._compare(paths)
        try:
            yield
        finally:
            self._replace(before, self._marks_below(paths))

    def take_foreign_changes(self):
        self._compare(self._folders)
        changes, self._foreign_changes = self._foreign_changes, set()
        return sorted(changes)

    def _compare(self, paths):
        folders = tuple(f"{path}/" for path in paths if path.is_dir() or path in self._folders)
        names = [name for name in self._marks if name.startswith(folders)] if folders else []
        known = {name: self._marks[name] for name in (*names, *map(str, paths)) if name in self._marks}
        found = self._marks_below(paths)
        self._foreign_changes.update(name for name, _mark in known.items() ^ found.items())
        self._replace(known, found)
        return found

    def _replace(self, old_marks, new_marks):
        for name in old_marks:
            del self._marks[name]
        self._marks.update(new_marks)

    @staticmethod
    def _marks_below(paths):
        marks = {}
        for name in (name for path in paths for name in files_below(path)):
            with contextlib.suppress(FileNotFoundError):
                file = os.lstat(name)
                marks[name] = (file.st_ino, file.st_size, file.st_mtime_ns, file.st_mode, file.st_uid)
        return marks


def write_file(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        print(text, file=file, flush=True)
        os.fsync(file.fileno())


def add_row(number):
    with contextlib.closing(sqlite3.connect(DATABASE)) as database, database:
        database.execute("pragma synchronous = extra")  # else a power cut may bring the journal back
        database.execute("create table if not exists uploads (number)")
        database.execute("insert into uploads values (?)", (number,))


def deliver_mail(number):
    """The mails before it are answered, which renames them, or deleted."""
    for folder in ("new", "cur", "tmp"):
        (MAILDIR / folder).mkdir(parents=True, exist_ok=True)
    for mail in (MAILDIR / "new").iterdir():
        if mail.name.isdigit() and f"mail:{mail.name}" in writes_of(int(mail.name)):
            mail.rename(MAILDIR / "cur" / f"{mail.name}:2,R")
        else:
            mail.unlink()
    write_file(MAILDIR / f"tmp/{number}", f"mail:{number}")
    (MAILDIR / f"tmp/{number}").rename(MAILDIR / f"new/{number}")


def commit(number):
    is_new = not REPOSITORY.exists()
    if is_new:
        git("init", "--quiet", "--bare", "--template=", "--initial-branch=main")
    text = COMMIT.format(number=number, parent="" if is_new else "from refs/heads/main^0")
    git("fast-import", "--quiet", "--date-format=now", text=text)
    if number % REPACK_STEP == 0:
        git("repack", "-adqn")


class Uploads(http.server.BaseHTTPRequestHandler):
    timeout = 2
    lock = threading.Lock()
    ledger: Ledger

    def do_PUT(self):
        """The attachment is the last write, because its flush also makes each rename before it last."""
        number = int(Path(self.path).name)
        attachment = ATTACHMENTS / str(number)
        with self.lock:
            for step, place, write in (
                (COMMIT_STEP, REPOSITORY, commit),
                (MAIL_STEP, MAILDIR, deliver_mail),
            ):
                if number % step == 0:
                    with self.ledger.changing(place):
                        write(number)
            with self.ledger.changing(DATABASE, Path(f"{DATABASE}-journal"), attachment):
                add_row(number)
                if number % ATTACHMENT_STEP == 0:
                    write_file(attachment, f"attachment:{number}")
        self._answer("")

    def do_GET(self):
        with self.lock:
            self._answer("\n".join(self.ledger.take_foreign_changes()))

    def log_message(self, *_arguments):
        """A log would cost a slow machine more than the uploads."""

    def _answer(self, text):
        self.send_response(http.HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(text.encode())


def rows_in(path, work, is_live):
    """Another database is read as a copy, because its journal may have to be rolled back."""
    if not is_live:
        for file in path.parent.glob(f"{path.name}*"):
            shutil.copy(file, work)
    with contextlib.closing(sqlite3.connect(path if is_live else Path(work, path.name), 60)) as database:
        return [f"row:{number}" for (number,) in database.execute("select number from uploads")]


def commits_in(objects, work):
    """A part of a repository has no history, so each commit among its objects counts."""
    git("init", "--quiet", "--bare", repository=work)
    words = ("cat-file", "--batch-all-objects", "--batch")
    listing = git(*words, repository=work, GIT_OBJECT_DIRECTORY=objects)
    return re.findall(r"(?m)^commit:\d+$", listing.decode(errors="replace"))


def writes_in(paths, is_live):
    names = [name for path in paths for name in files_below(path)]
    objects = f"{REPOSITORY.name}/objects"
    writes = []
    for folder in {name.partition(objects)[0] + objects for name in names if objects in name}:
        with tempfile.TemporaryDirectory() as work:
            writes += commits_in(folder, work)
    for path in map(Path, names):
        if path.name == DATABASE.name:
            with tempfile.TemporaryDirectory() as work:
                writes += rows_in(path, work, is_live)
        elif re.fullmatch(r"\d+(:2,R)?", path.name):
            with contextlib.suppress(FileNotFoundError):  # the server has just renamed this mail
                writes += path.read_text(errors="replace").split()
    return writes


if __name__ == "__main__":
    if sys.argv[1:]:
        print(*writes_in(sys.stdin.read().splitlines(), is_live=sys.argv[1] == "live"))
        sys.exit()
    Uploads.ledger = Ledger(FOLDERS)
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("", 8080), Uploads).serve_forever()
