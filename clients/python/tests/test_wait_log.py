"""What a caller that blocks on a job is told meanwhile."""

import pytest

from coterie._jobs._waits import WaitLog


def test_an_avoided_node_is_named_once(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(WaitLog, "SECONDS", 0)
    nodes = [
        {"node": "a", "reason": "exit code 1: no module", "proven": False, "merge": False},
        {"node": "b", "reason": "the merge failed", "proven": False, "merge": True},
    ]
    wait_log = WaitLog()
    for _ in range(2):
        wait_log.check(lambda: {"id": "j", "unfitNodes": nodes})
    assert caplog.messages == ["coterie: job j avoids node a for now: exit code 1: no module"]
