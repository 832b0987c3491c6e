"""A headless Chromium that shows the console to a test. It speaks the DevTools protocol over two pipes: JSON, and a zero byte after each message."""

import base64
import contextlib
import json
import os
import signal
import socket
import subprocess

from cluster import TIMEOUT, Failure, until

FLAGS = ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--remote-debugging-pipe"]


class Browser:
    def __init__(self, process, address):
        self.process, self.address = process, address
        self.last_id, self.session, self.unread = 0, {}, b""
        #: Errors of scripts, and whatever the page's policy has refused.
        self.problems = []
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = {"sessionId": self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]}
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")

    def receive(self):
        while b"\0" not in self.unread:
            if not (part := self.process.stdout.read1()):
                raise Failure("the browser has ended")
            self.unread += part
        text, self.unread = self.unread.split(b"\0", 1)
        message = json.loads(text)
        method = message.get("method")
        if method == "Runtime.exceptionThrown" or (method == "Log.entryAdded" and message["params"]["entry"]["source"] == "security"):
            self.problems.append(message["params"])
        return message

    def call(self, method, **parameters):
        self.last_id += 1
        self.process.stdin.write(json.dumps({"id": self.last_id, "method": method, "params": parameters, **self.session}).encode() + b"\0")
        self.process.stdin.flush()
        while (message := self.receive()).get("id") != self.last_id:
            pass
        if "error" in message:
            raise Failure(f"{method}: {message['error']}")
        return message["result"]

    def log_in(self, token):
        """Sends the token as a password, as a browser does after it has asked for one."""
        self.call("Network.setExtraHTTPHeaders", headers={"Authorization": "Basic " + base64.b64encode(f":{token}".encode()).decode()})

    def open(self, place):
        self.call("Page.navigate", url=f"http://{self.address}/#/{place}")

    def evaluate(self, script):
        answer = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        if "exceptionDetails" in answer:
            raise Failure(f"{script}: {answer['exceptionDetails']}")
        return answer["result"].get("value")

    def texts(self, selector):
        """The visible text of each match, with single spaces between its words."""
        return [" ".join(text.split()) for text in self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map(e => e.innerText)")]

    def shows(self, selector, *parts):
        """Waits until the matches contain all parts, and returns their text."""
        def probe():
            text = " ".join(self.texts(selector))
            if missing := [part for part in parts if part not in text]:
                raise Failure(f"{missing} is not in {text[:3000]!r}; problems: {self.problems}")
            return text

        return until(f"{selector} shows {parts}", probe)

    def click(self, selector, text):
        self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].find(e => e.innerText.includes({json.dumps(text)})).click()")


@contextlib.contextmanager
def console_of(cluster):
    """A browser for the console of the first node. The block fails if a script of the page has."""
    command = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >&2', "sh", "chromium", *FLAGS, f"--user-data-dir={cluster.directory}/browser", "about:blank"]
    node = cluster.nodes[0]
    until("the console answers", lambda: socket.create_connection(("127.0.0.1", node.http_port), TIMEOUT).close() is None)
    with (open(cluster.directory / "browser.log", "wb") as log,
          subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True,
                           env={**os.environ, "HOME": str(cluster.directory), "TMPDIR": str(cluster.directory)}) as process):
        try:
            browser = Browser(process, f"127.0.0.1:{node.http_port}")
            yield browser
            assert browser.problems == []
        finally:
            os.killpg(process.pid, signal.SIGKILL)
