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


def test_a_warning_about_checkpoints_is_logged_once(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(WaitLog, "SECONDS", 0)
    wait_log = WaitLog()
    statuses = [{"id": "j", "checkpointWarnings": [f"shard {shard} has no file: for {shard} s"]} for shard in (1, 12)]
    for status in statuses:
        wait_log.check(status.copy)
    assert caplog.messages == ["coterie: job j: shard 1 has no file: for 1 s"]
