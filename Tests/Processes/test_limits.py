"""Input at a limit is accepted, and input over it is refused with an error that names the limit."""

import re

import pytest
from cluster import REPOSITORY
from limit_cases import CASES, LIMITS, UNIT_TESTS, WITHOUT_CASE, User, names, repeated, variables

#: These take seconds each.
LARGE = ["shards", "sheetBytes", "appendBytes"]


def test_every_limit_has_a_case():
    assert sorted([*CASES, *UNIT_TESTS, *WITHOUT_CASE]) == sorted(LIMITS)
    assert all((REPOSITORY / path).exists() for path in UNIT_TESTS.values())


@pytest.mark.parametrize("chosen", [
    pytest.param([name for name in CASES if name not in LARGE], id="small"), pytest.param(LARGE, id="large", marks=pytest.mark.long)])
def test_a_limit_is_exact_and_named(new_cluster, chosen):
    wrong = []
    with new_cluster(1, http=True) as cluster:
        user = User(cluster)
        for name in chosen:
            case, limit = CASES[name], LIMITS[name]
            if refusal := case.trial(user, limit.maximum - case.slack):
                wrong.append(f"{name}, at the limit: {refusal[:300]}")
            refusal = case.trial(user, limit.maximum + 1 + case.slack)
            if "malformed" in refusal or not re.search(case.says or f"{re.escape(limit.subject)}.*limit of {limit.figure}", refusal):
                wrong.append(f"{name}, over the limit: {refusal[:300] or 'accepted'}")
    assert not wrong, "\n".join(wrong)


def test_every_client_names_the_limit_of_variables(new_cluster):
    with new_cluster(1, http=True) as cluster:
        user, env = User(cluster), dict.fromkeys(names(2_000), "1")
        assert not user.job(name="ended")
        user.client.run("gather", "cancel", "ended")
        for refusal in (user.job(env=env), user.python(f"cluster.submit('true', env={env})"), user.pod(variables([1] * 2_000)),
                        user.run("gather", "retry", "ended", "--detach", *repeated("--env", 2_000, "V{}=1"))):
            assert "variables of a job or container: 2000, more than the limit of 1,024" in refusal


def test_python_refuses_endless_input_in_little_memory(new_cluster):
    with new_cluster(1, http=True) as cluster:
        user = User(cluster, "prlimit", f"--data={300 << 20}")
        for keyword, value in (("args", "count()"), ("args", "range(10**30)"), ("grid", "repeat('A=1')"), ("shard_files", "repeat('a')"),
                               ("files", "repeat('a')"), ("after", "repeat('a')")):
            assert f"({keyword}): more than the limit of" in user.python(f"cluster.submit('true', {keyword}={value})")
        assert "256" in user.python("cluster.submit('true', ok_exit=repeat(1))")
        assert "(put_many): more than the limit of 1,024" in user.python("cluster.queue('q').put_many(repeat('x'))")
        assert "at most 1,000,000 calls" in user.python("cluster.map(abs, range(10**12))")


def test_long_lists_on_the_command_line_keep_their_values_and_order(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        for name in (files := names(30, "f{:02}")):
            (client.directory / name).touch()
        env = [word for n in range(1_000) for word in ([f"--env=V{n % 500}={n}"] if n % 2 else ["--env", f"V{n % 500}={n}"])]
        output = client.run("scatter", "--files", *files[:20], *env[:750], "--files", *files[20:], *env[750:], "--leaf", 'echo "$1 $V0 $V499"')
        assert output.splitlines() == [f"{name} 500 999" for name in files]
        words = ["", "-a", "--", "b c"] * 1_000
        assert client.run("elect", "e", "--", "printf", "%s\\n", *words).splitlines() == words
