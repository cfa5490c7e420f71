"""Debian's Chromium without a screen, driven by the WebDriver protocol."""

import base64
import contextlib
import http.client
import json
import os
import re
import subprocess

_FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--no-proxy-server"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync", "--hide-scrollbars"),
    *(("--no-sandbox",) if os.geteuid() == 0 else ()),
)


class Browser:
    """One window."""

    def __init__(self, port, network, trusts_all):
        self._port, self._session = port, "/session"
        # No other name than those of the nodes is looked up.
        names = f"MAP n1 {network}.1, MAP n2 {network}.2, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
        flags = (*_FLAGS, f"--host-resolver-rules={names}")
        options = {"goog:chromeOptions": {"args": flags}, "acceptInsecureCerts": trusts_all}
        self._session += "/" + self.send("", capabilities={"alwaysMatch": options})["sessionId"]

    def send(self, path, method="POST", **fields):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._port, timeout=120)) as driver:
            driver.request(method, self._session + path, json.dumps(fields) if method == "POST" else None)
            answer = driver.getresponse()
            value = json.load(answer)["value"]
        assert answer.status == 200, value
        return value

    def open(self, url, width=1400, height=900, scheme="light"):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.send("/goog/cdp/execute", cmd="Emulation.setDeviceMetricsOverride", params=size)
        media = {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
        self.send("/goog/cdp/execute", cmd="Emulation.setEmulatedMedia", params=media)
        self.send("/url", url=url)

    def value(self, expression):
        """Return the value of a JavaScript expression; `one(SELECTOR)` is an element."""
        script = f"const one = (selector) => document.querySelector(selector); return {expression}"
        return self.send("/execute/sync", script=script, args=[])

    def text(self, selector):
        """Return the text of an element, "" if it is not visible."""
        element = f"one({selector!r})"
        return " ".join(self.value(f"{element}?.checkVisibility() ? {element}.innerText : ''").split())

    def _element(self, selector):
        (reference,) = self.send("/element", using="css selector", value=selector).values()
        return f"/element/{reference}"

    def click(self, selector):
        self.send(f"{self._element(selector)}/click")

    def double_click(self, selector):
        """Click twice at one place, whatever is there after the first click."""
        box = self.value(f"one({selector!r}).getBoundingClientRect()")
        place = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2, "button": "left"}
        for count in (1, 2):
            for kind in ("mousePressed", "mouseReleased"):
                event = {**place, "type": kind, "clickCount": count}
                self.send("/goog/cdp/execute", cmd="Input.dispatchMouseEvent", params=event)

    def type(self, selector, text):
        self.send(f"{self._element(selector)}/value", text=text)

    def save_picture(self, path):
        path.write_bytes(base64.b64decode(self.send("/screenshot", "GET")))


@contextlib.contextmanager
def running_browser(network="127.0.0", trusts_all=True):
    """Yield a browser, which ends with the block. n1 and n2 are the first addresses of the network."""
    with subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True) as driver:
        try:
            ports = (re.search(r"successfully on port (\d+)", line) for line in driver.stdout)
            browser = Browser(int(next(filter(None, ports))[1]), network, trusts_all)
            try:
                yield browser
            finally:
                browser.send("", "DELETE")
        finally:
            driver.terminate()
