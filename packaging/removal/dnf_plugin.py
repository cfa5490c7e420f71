"""A plugin of dnf 4: hands the services over before a transaction removes our packages, or cancels it.

If only a package's own script refuses, rpm keeps that package and goes on with the transaction. It then
erases the libraries that dnf had installed for us, and the daemon cannot start again.
"""

import logging
import subprocess

import dnf

HAND_OVER = "/usr/libexec/opensvc-hb/hand-over"
PACKAGES = ("opensvc-hb", "opensvc-hb-agent")

logger = logging.getLogger("dnf.plugin")


class HandOver(dnf.Plugin):
    """dnf calls `pre_transaction` after the operator has agreed, and before it changes anything."""

    name = "opensvc-hb"

    def pre_transaction(self) -> None:
        settings = self.base.conf
        if settings.installroot != "/" or "noscripts" in settings.tsflags:
            return  # the packages' own scripts would not touch this node either
        # An upgrade has a package in both sets, and the services run on.
        leaving = {package.name for package in self.base.transaction.remove_set}
        arriving = {package.name for package in self.base.transaction.install_set}
        removed = [name for name in PACKAGES if name in leaving - arriving]
        if not removed:
            return
        logger.info("%s: handing over the services of this node", removed[0])
        result = subprocess.run(
            [HAND_OVER, removed[0]],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
            check=False,
        )
        output = result.stdout.strip()
        if result.returncode != 0:
            raise dnf.exceptions.Error(output)
        if output:
            logger.info("%s", output)
