"""Only the previous release has a pinned interface, and only what its documentation shows."""

import pytest
import releases
from cluster import RELEASES
from release_manual import Manual
from release_pins import help_texts

PAGES = {
    "docs/reference/cli.md": "## Global options\n`--json`\n## JSON\n`{\"shards\":{\"total\"}}`\n",
    "docs/reference/http-api.md": "`GET /v1/gathers/ID/wait?timeoutMilliseconds=N` `coterie_up` has the label `node`.\n",
    "docs/reference/python.md": "`coterie.Pool`, and `job.result(timeout)`. A call may start late.\n",
    "docs/internals/raft.md": "### coterie scatter\n`--attached` `commitIndex` `/v1/inner` `coterie_inner`\n",
}


@pytest.fixture
def manual(tmp_path):
    for name, text in PAGES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return Manual(tmp_path, {"coterie scatter": "--leaf The command, in places", "coterie work": "--concurrency"})


def test_help_is_asked_of_each_command_and_of_the_console(tmp_path):
    for program in ("coterie", "coterie-console"):
        (tmp_path / program).write_text(f'#!/bin/sh\necho {program} got "$@"\n')
        (tmp_path / program).chmod(0o755)
    surface = ["command coterie queue put", "flag coterie queue put --lines", "command coterie help"]
    assert help_texts(tmp_path, surface) == {"coterie queue put": "coterie got queue put --help", "coterie-console": "coterie-console got --help"}


def test_other_releases_keep_only_their_stored_state():
    pins = [*RELEASES.glob("*/surface-*.txt"), *RELEASES.glob("*/corpus.json")]
    assert {path.parent.name for path in pins} == {releases.PREVIOUS}


@pytest.mark.parametrize(("shown", "other"), [
    ("command coterie scatter", "command coterie hidden"),
    ("option coterie scatter --leaf", "option coterie scatter --attached"),
    ("option coterie work --concurrency", "option coterie work --leaf"),
    ("flag coterie scatter --json", "flag coterie-console --json"),
    ("json gather show a: .shards.total = number", "json gather show a: .shards.places = array"),
    ("json console GET /v1/gathers/a/wait: .shards", "json console GET /v1/inner: .shards"),
    ("json get pods: .items[].spec.hostNetwork", "json status: .commitIndex"),
    ("route console GET /v1/gathers/a/wait: 200 application/json", "route console GET /v1/gathers/a/other: 200 application/json"),
    ("parameter GET /v1/gathers/{id}/wait timeoutMilliseconds", "parameter GET /v1/gathers/{id}/wait other"),
    ("metric coterie_up = gauge", "metric coterie_inner = gauge"),
    ("label coterie_up node", "label coterie_up other"),
])
def test_only_the_user_pages_and_help_count(manual, shown, other):
    assert manual.shows(shown) and not manual.shows(other)


@pytest.mark.parametrize(("shown", "other"), [
    ("name Pool", "name Job"),
    ("member Job.result", "member Job.start"),
    ("keyword Job.result timeout", "keyword Job.result other"),
    ("keyword Pool.__init__ processes", "keyword Job.__init__ timeout"),
])
def test_python_names_count_as_code_or_as_those_of_the_standard_pools(manual, shown, other):
    assert manual.shows_python(shown) and not manual.shows_python(other)
