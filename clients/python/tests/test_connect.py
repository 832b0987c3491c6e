import json
import os
import socket
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster

import coterie
from coterie._connection._discovery import find
from coterie._connection._ssh_address import SSHAddress


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(os, "environ", {"XDG_STATE_HOME": str(tmp_path)})
    (tmp_path / "coterie/logins").mkdir(parents=True)
    return tmp_path / "coterie"


@pytest.mark.parametrize(
    "rest", ["-oFoo", "-oProxyCommand=id@lab", "ada@-oFoo", "lab;id", "lab/$(id)", "lab/..", "lab:0", "lab\nx", "", "a/b/c"]
)
def test_no_part_of_an_ssh_address_is_an_option_or_a_command(state: Path, rest: str) -> None:
    with pytest.raises(coterie.CoterieError) as caught:
        find(f"ssh://{rest}", None, None)
    assert caught.value.code == "badInput"


@pytest.mark.parametrize("url", ["ssh://lab1,lab2", "ssh://", "SSH://lab1"])
def test_a_mistyped_ssh_address_is_explained_as_one(state: Path, url: str) -> None:
    with pytest.raises(coterie.CoterieError, match="is not an ssh address"):
        find(url, None, None)


def test_an_ssh_address_names_user_port_and_cluster() -> None:
    assert SSHAddress.of("ssh://ada@lab-1.example:2222/study") == ("ada@lab-1.example", 2222, "study")
    assert SSHAddress.of("ssh://[fd00::1]:22").words == ["-p", "22", "--", "fd00::1"]


def test_a_login_is_found_and_has_its_role(local: LocalCluster) -> None:
    local.run("login", "--name", "guest", "-", stdin=local.run("token", "login", "--role", "reader"))
    try:
        with local.connect() as chosen, pytest.raises(coterie.CoterieError) as caught:
            chosen.submit("true")
        assert caught.value.code == "notAllowed"
    finally:
        local.run("logout", "guest")


def test_a_key_file_replaces_the_key_of_a_login(local: LocalCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "key").write_text(local.token("reader"))
    local.run("login", "--name", "boss", "-", stdin=local.run("token", "login", "--role", "admin"))
    try:
        monkeypatch.setitem(local.environment, "COTERIE_KEY_FILE", str(tmp_path / "key"))
        with local.connect() as chosen, pytest.raises(coterie.CoterieError) as caught:
            chosen.queue("boss").put("x")
        assert caught.value.code == "notAllowed"
    finally:
        local.run("logout", "boss")


def test_a_runner_needs_one_url_that_answers(local: LocalCluster, cluster: coterie.Cluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as closed:
        dead = f"http://127.0.0.1:{closed.getsockname()[1]}"
    with coterie.connect([dead, cluster.url], token=local.token("runner")) as runner, coterie.Executor(1, cluster=runner) as pool:
        assert pool.submit(abs, -1).result(TIMEOUT) == 1
    with pytest.raises(coterie.CoterieError, match=f"no node of the given URL answers: {dead}"):
        coterie.connect(dead, token="token")
    with pytest.raises(coterie.CoterieError) as caught, coterie.connect(cluster.url, token="wrong") as stranger:
        stranger.submit("true")
    assert caught.value.code == "notAllowed"


def test_a_revoked_credential_is_not_allowed_to_connect(local: LocalCluster, cluster: coterie.Cluster) -> None:
    token = local.json("credential", "create", "--role", "runner", "--name", "gone")["key"]
    local.run("credential", "revoke", "gone")
    with pytest.raises(coterie.CoterieError, match="revoked") as caught:
        coterie.connect(cluster.url, token=token)
    assert (caught.value.code, caught.value.hint) == ("notAllowed", None)


def test_the_urls_of_a_remote_login(state: Path) -> None:
    login = {"given": ["gateway.example:17630"], "addresses": ["10.0.0.1:7630"], "consoles": ["10.0.0.1:8443", "[fd00::2]:8443"]}
    for name, text in {"shop.json": json.dumps(login), "shop.key": "token\n", "shop.crt": ""}.items():
        (state / "logins" / name).write_text(text)
    endpoint = find("shop", None, None)
    assert endpoint.urls == ("https://gateway.example:8443", "https://10.0.0.1:8443", "https://[fd00::2]:8443")
    assert (endpoint.token, endpoint.ca) == ("token", state / "logins/shop.crt")
    os.environ["COTERIE_KEY_FILE"] = str(state / "logins/shop.key")
    assert find("shop", None, None) == endpoint
    (state / "other.key").write_text("other\n")
    os.environ["COTERIE_KEY_FILE"] = str(state / "other.key")
    assert (find("shop", None, None).token, find("shop", None, None).is_token_given) == ("other", True)
    assert find("shop", "argument", None).token == "argument"


@pytest.mark.parametrize(
    ("target", "variables", "message"),
    [
        (None, {}, "no cluster runs here .your other clusters: damaged; run: coterie use damaged"),
        ("damaged", {}, "damaged.json is damaged"),
        (None, {"COTERIE_CLUSTER": "shop"}, "no cluster shop runs here"),
        (None, {"COTERIE_ADDRESS": "10.0.0.1:7630"}, "set COTERIE_URL"),
        (None, {"COTERIE_CLUSTER": "shop", "COTERIE_URL": "https://shop.example"}, "unset one"),
        (None, {"COTERIE_URL": "https://shop.example"}, "needs a token"),
        ("http://10.0.0.1:7631", {"COTERIE_TOKEN": "token"}, "use https://"),
        ("https://shop.example", {"COTERIE_TOKEN": "two\nlines"}, "is not valid"),
    ],
)
def test_a_cluster_is_never_guessed(target: str | None, variables: dict[str, str], message: str, state: Path) -> None:
    (state / "logins/damaged.json").write_text("{")
    os.environ.update(variables)
    with pytest.raises(coterie.CoterieError, match=message):
        find(target, None, None)
