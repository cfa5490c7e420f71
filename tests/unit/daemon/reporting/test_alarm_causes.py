"""The alarm for a failed action names the resource and quotes its output."""

import pytest

from opensvc_hb.node.finding.edge import failure_cause

LOGGED = "start done in 0:00:01.010190 - ret 3 - logs in /var/tmp/opensvc/svc_shop_w2.log"


@pytest.mark.parametrize(
    ("detail", "cause"),
    [
        (
            f"exit status 1: SHOP.APP:WORKERS#W2 {LOGGED}",
            "app#w2: start exited with 3, see /var/tmp/opensvc/svc_shop_w2.log",
        ),
        (
            f"exit status 1: SHOP.EXAMPLE.COM.APP#W2 {LOGGED}",
            "app#w2: start exited with 3, see /var/tmp/opensvc/svc_shop_w2.log",
        ),
        (
            "exit status 1: WEB.APP#1 start done in 0:00:01 - ret 1 - logs in /dev/null",
            "app#1: start exited with 1, its output was lost",
        ),
        ("exit status 1: WEB.FS#1 /srv/web: target is busy", "fs#1: /srv/web: target is busy"),
        ("exit status 1: WEB it is frozen", "it is frozen"),
        ("app#1 is down (exit 1)", "app#1 is down (exit 1)"),
        ("exit status 1", "exit status 1"),
    ],
)
def test_alarm_text_gives_failed_resource_first_and_then_its_output(detail, cause):
    assert failure_cause(detail, "web") == cause
