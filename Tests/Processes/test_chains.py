"""The results of chains and reruns, and the bytes that they move and store. Their times are in scripts/bench chains."""

import json
import random
import subprocess
import sys
from pathlib import Path

import hosts
import pytest
import releases
from bench.chains import sum_by_key
from cluster import REPOSITORY, TIMEOUT, Client, note, until

ALIGN = 'bwa mem ref/genome.fa "$reads" | samtools sort --write-index -o "$COTERIE_OUT/$sample.bam"'
CALL = 'for bam in *.bam; do echo $bam chr$1 $(samtools view $bam chr$1 | cksum); done\n'


def gate(what, figure, goal):
    note(f"{what}: {figure:.4g} (goal: at most {goal})")
    assert figure <= goal, what


def shell(client, script):
    done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=client.directory, env=client.environment, capture_output=True, text=True,
                          stdin=subprocess.DEVNULL, timeout=10 * TIMEOUT, check=False)
    assert done.returncode == 0, f"{script}: {done.stderr}"
    return done.stdout


def stored(node):
    def files():
        return [{(info := path.stat()).st_ino: info.st_size for path in node.data.glob("content/*/*")}]

    # The agent removes files in the background, so one may vanish between the listing and `stat`.
    return sum(until("the store can be listed", files)[0].values())


def ran(client, job):
    document = client.json("gather", "wait", job)
    return document["shards"]["total"] - document["reused"]


def write_samples(top, count):
    """A genome, the reads of each sample, and their sheet. A larger count only adds samples."""
    rng = random.Random(1)
    genome = {f"chr{number}": "".join(rng.choices("ACGT", k=3_000)) for number in range(1, 23)}
    (top / "ref").mkdir(exist_ok=True)
    (top / "ref/genome.fa").write_text("".join(f">{name}\n{bases}\n" for name, bases in genome.items()))
    samples = [f"s{number}" for number in range(count)]
    for sample in samples:
        reads = (rng.choice(list(genome.values()))[(start := rng.randrange(2_900)):start + 100] for _ in range(500))
        (top / f"{sample}.fq").write_text("".join(f"@r{number}\n{read}\n+\n{'I' * 100}\n" for number, read in enumerate(reads)))
    (top / "samples.csv").write_text("sample,reads\n" + "".join(f"{sample},{sample}.fq\n" for sample in samples))
    return samples


def test_each_joins_three_stages_by_sample(new_cluster):
    """Twenty samples while a node is killed, and then one more."""
    with new_cluster() as cluster:
        client, top = cluster.client(), cluster.directory

        def submit(count):
            samples = write_samples(top, count)
            serial = shell(client, f"""
                bwa index ref/genome.fa; mkdir -p serial; export COTERIE_OUT=serial
                for sample in {' '.join(samples)}; do reads=$sample.fq; {ALIGN}; echo $sample; samtools idxstats serial/$sample.bam; done""")
            return serial, shell(client, """
                bams=$(coterie scatter --detach --strict --cache --rows samples.csv --file-column reads --file ref \\
                    --leaf 'bwa mem ref/genome.fa "$reads" | samtools sort -o "$COTERIE_OUT/$sample.bam"')
                bais=$(coterie scatter --detach --strict --cache --each "$bams" --leaf 'samtools index "$sample.bam" "$COTERIE_OUT/$sample.bam.bai"')
                echo $bams $bais
                coterie scatter --detach --strict --cache --each "$bams" --each "$bais" --leaf 'echo "$sample"; samtools idxstats "$sample.bam"'""").split()

        def victim():
            document = client.json("gather", "show", jobs[1])
            return document.get("podNodes", {}).get(f"gather-{jobs[1]}-root") or document["state"] != "running" and "n0"

        serial, jobs = submit(20)
        cluster.kill([until("the second stage has a root", victim)], with_pods=True)
        assert client.run("gather", "result", jobs[2]) == serial
        serial, jobs = submit(21)
        assert client.run("gather", "result", jobs[2]) == serial
        assert [ran(client, job) for job in jobs] == [1, 1, 1]


def test_references_store_nothing_and_outlast_their_source(new_cluster):
    """The source has one copy, and is deleted while three jobs wait for leaves. Then one holder is removed, and another is killed."""
    with new_cluster(4) as cluster:
        client, sizes = cluster.client(), (10, 70_000, 2_500_000)

        def start(name, *flags):
            client.run("scatter", "--detach", "--name", name, *flags)

        def submit_readers(suffix, *flags):
            start("each" + suffix, "--each", "source", "--leaf", "cksum < $n", *flags)
            start("files" + suffix, "--from", "source", "--files", "*", "--leaf", "cksum", *flags)
            start("all" + suffix, "--file-from", "source", "--index", "1", "--leaf", f"for n in {' '.join(map(str, sizes))}; do cksum < $n; done", *flags)
            return [name + suffix for name in ("each", "files", "all")]

        def results(names):
            return [sorted(client.run("gather", "result", name).splitlines()) for name in names]

        start("source", "--grid", "n=" + ",".join(map(str, sizes)), "--copies", "1", "--leaf", "head -c $n /dev/urandom | tee $COTERIE_OUT/$n | cksum")
        expected = results(["source"]) * 3
        before = sum(map(stored, cluster.nodes))
        assert results(submit_readers("1", "--copies", "1")) == expected
        gate("bytes newly stored by three jobs for each byte of their source", (sum(map(stored, cluster.nodes)) - before) / sum(sizes), 0.05)
        holder = max(cluster.nodes, key=stored).name

        held = submit_readers("2", "--on", "none=such")
        until("no job needs the source", lambda: not client.json("gather", "show", "source").get("neededBy"))
        for name in ("source", "each1", "files1", "all1"):
            client.run("gather", "delete", name)
        client = cluster.client(cluster.others(holder))
        client.run("remove", holder)
        cluster.kill([holder], with_pods=True)
        cluster.kill([max((cluster[name] for name in cluster.others(holder)), key=stored).name], with_pods=True)
        for name in held:
            client.run("gather", "cancel", name)
            client.run("gather", "retry", name, "--detach", "--on", "kubernetes.io/os=linux")
        assert results(held) == expected


def test_rows_outlast_their_input(new_cluster):
    with new_cluster(1, "--job-storage", "32MiB") as cluster:
        client = cluster.client()
        # Each file alone must exceed 30 % of the budget (10.1 MB), or the second may stay after the first has gone.
        for name in "ab":
            (cluster.directory / name).write_bytes(random.randbytes(11_000_000))
        client.run("scatter", "--detach", "--name", "first", "--rows", "-", "--file-column", "data", "--leaf", 'wc -c < "$data"', stdin="data,x\nb,1\na,2\n")
        client.run("gather", "wait", "first")
        until("the input is removed", lambda: stored(cluster.nodes[0]) < 1_000_000)
        assert client.run("scatter", "--each", "first", "--leaf", "echo $data $x; cat").split() == ["b", "1", "11000000", "a", "2", "11000000"]


def test_three_stages_equal_a_serial_run(new_cluster):
    """Three stages with bwa and samtools, while a node is killed."""
    with new_cluster() as cluster:
        client, top = cluster.client(), cluster.directory
        samples = write_samples(top, 6)
        (top / "call.sh").write_text(CALL)
        serial = shell(client, f"""
            bwa index ref/genome.fa; mkdir serial; export COTERIE_OUT=serial
            for sample in {' '.join(samples)}; do reads=$sample.fq; {ALIGN}; done
            cd serial; for bam in *.bam; do samtools flagstat $bam; done; for chr in $(seq 22); do sh ../call.sh $chr; done""")
        jobs = shell(client, f"""
            bams=$(coterie scatter --detach --strict --cache --rows samples.csv --file-column reads --file ref --leaf '{ALIGN}')
            coterie scatter --detach --strict --cache --from "$bams" --files '*.bam' --leaf 'samtools flagstat "$1"'
            coterie scatter --detach --strict --grid chr=1..22 --file-from "$bams" --file call.sh --leaf 'sh call.sh $chr'""").split()

        def victim():
            document = client.json("gather", "show", jobs[1])
            return document.get("podNodes", {}).get(f"gather-{jobs[1]}-root") or document["state"] != "running" and "n0"

        cluster.kill([until("the last stage has a root", victim)], with_pods=True)
        assert "".join(client.run("gather", "result", job) for job in jobs) == serial
        note(f"{len(serial.splitlines())} lines are equal to those of a serial run")


def test_data_stays_in_the_cluster(new_cluster, programs):
    """The bytes of a client on the bridge, and a root that is killed while it reads its source."""
    with new_cluster(hosts=True) as cluster:
        client = Client(programs, cluster.directory, cluster.nodes[0].address, cluster.inside("switch"))

        def traffic():
            counts = json.loads(subprocess.check_output(cluster.inside("switch", "ip", "-j", "-s", "link", "show", "bridge"), timeout=TIMEOUT))[0]["stats64"]
            return counts["rx"]["bytes"] + counts["tx"]["bytes"]

        before, size = traffic(), 20 * 2_000_000
        first = client.run("scatter", "--detach", "--grid", "n=10..29", "--leaf", "head -c 2000000 /dev/urandom | tee $COTERIE_OUT/$n | cksum").strip()
        second = client.run("scatter", "--detach", "--from", first, "--files", "*", "--leaf", "cksum < $1").strip()
        inner = cluster.client()
        until("the second job has a part of its input", lambda: inner.json("gather", "show", second)["bytesIn"])
        inner.attempt("delete", "pod", f"gather-{second}-root")
        assert client.run("gather", "result", second) == inner.run("gather", "result", first)
        gate("bytes on the client's link for each byte between the jobs", (traffic() - before) / size, 0.01)


def test_one_changed_sample_runs_one_shard_in_each_stage(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()

        def stages(values):
            sheet = "sample,value\n" + "".join(f"s{number},{value}\n" for number, value in enumerate(values))
            common = ["scatter", "--detach", "--strict", "--cache"]
            first = client.run(*common, "--rows", "-", "--leaf", 'seq $value > "$COTERIE_OUT/$sample"', stdin=sheet).strip()
            second = client.run(*common, "--from", first, "--files", "*", "--leaf", 'wc -l < "$1"').strip()
            assert sorted(map(int, client.run("gather", "result", second).split())) == sorted(values)
            return ran(client, first), ran(client, second)

        assert stages(list(range(100))) == (100, 100)
        counts = stages([*range(50), 500, *range(51, 100)])
        note(f"shards that ran after one of 100 samples has changed: {counts}")
        assert counts == (1, 1)


def test_a_rerun_reads_once_and_stores_little(new_cluster):
    with new_cluster(1) as cluster:
        client, node, lines = cluster.client(), cluster.nodes[0], list(range(1_500))

        def read():
            return int(Path(f"/proc/{node.process.pid}/io").read_text().split()[1])

        def run():
            output = client.run("scatter", "--cache", "--stream-leaf", "--lines", "1", "--leaf",
                                "python3 -uc 'import sys\nfor l in sys.stdin: print(l.strip(), \"x\" * 20000)'", stdin="".join(f"{n}\n" for n in lines))
            assert output == "".join(f"{n} {'x' * 20_000}\n" for n in lines)
            return len(output)

        run()
        random.Random(1).shuffle(lines)
        before = read(), stored(node)
        size = run()
        gate("bytes read for each byte of output", (read() - before[0]) / size, 4)
        gate("bytes newly stored for each byte of output", (stored(node) - before[1]) / size, 0.05)


def test_reused_results_have_the_new_jobs_copies(new_cluster):
    """Reused results get the copies of the new job, so they outlast one node and the damage of another."""
    with new_cluster() as cluster:
        client, words = cluster.client(), ["scatter", "--cache", "--grid", "n=1000,50000,3000000", "--leaf", "head -c $n /dev/urandom | base64"]
        output = client.run(*words, "--name", "one", "--copies", "1")
        assert client.run(*words, "--name", "three", "--copies", "3") == output
        client.run("gather", "delete", "one")
        until("each node has all of it", lambda: all(len(list(node.data.glob("content/*"))) == 1 and stored(node) > len(output) for node in cluster.nodes))
        cluster.kill(["n2"], with_pods=True)
        for path in cluster["n1"].data.glob("content/*/*"):
            path.write_bytes(bytes(path.stat().st_size))
        assert cluster.client(["n1"]).run("gather", "result", "three") == output


def test_a_source_survives_the_budget(new_cluster):
    """Collected results stay for a job that waits, while others are removed. A source that can never fit is named."""
    with new_cluster(1, "--job-storage", "32MiB") as cluster:
        client = cluster.client()

        def make(name, size):
            return client.run("scatter", "--name", name, "--index", "1", "--leaf", f"head -c {size} /dev/urandom | base64")

        client.run("scatter", "--detach", "--name", "held", "--index", "1", "--on", "none=such", "--leaf", "echo > $COTERIE_OUT/x")
        output = make("source", 3_000_000)
        client.run("scatter", "--detach", "--name", "user", "--from", "source", "--file-from", "held", "--leaf", "cat", "--bytes", "1MiB")
        make("other", 9_000_000)
        assert "resultsRemoved" not in client.json("gather", "show", "other")
        make("later", 12_000_000)
        until("results are removed", lambda: client.json("gather", "show", "other").get("resultsRemoved"))
        refused = client.attempt("scatter", "--from", "other", "--leaf", "cat")
        assert refused.returncode == 1 and "no longer has its results" in refused.stderr, refused
        client.run("gather", "cancel", "held")
        client.run("gather", "retry", "held", "--on", "kubernetes.io/os=linux")
        assert client.run("gather", "retry", "user") == output
        client.run("scatter", "--detach", "--name", "large", "--index", "1", "--leaf", "head -c 9000000 /dev/urandom | base64")
        refused = client.attempt("scatter", "--from", "large", "--shards", "1", "--leaf", "true")
        assert refused.returncode == 1 and "sources take" in refused.stderr, refused


def test_grouping_by_key_gives_the_sums_of_a_serial_run(new_cluster):
    with new_cluster(1) as cluster:
        sum_by_key(cluster, 50_000, keys=20)


def test_an_edited_project_arrives_as_it_is(new_cluster):
    """A node changes its copy of a project in place, unless a job uses it. Each job finds what the client has."""
    rng = random.Random(1)
    listing = "find . -mindepth 1 -printf '%P %y %m %l %T@\\n' | sort; find . -type f | sort | xargs cksum"
    with new_cluster(1) as cluster:
        client, node = cluster.client(), cluster.nodes[0]
        for number in range(200):
            (path := cluster.directory / f"project/d{number // 10}/f{number}").parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(rng.randbytes(50_000))

        def run(edit):
            until("no pod is left", lambda: not list(hosts.pod_processes(node.data)))
            expected = shell(client, f"cd project; {edit}; {listing}")
            assert client.run("scatter", "--index", "1", "--workdir", "project", "--leaf", listing) == expected, edit
            return expected

        def copies_of(name):
            return {(info := path.stat()).st_ino + info.st_ctime_ns for path in node.data.glob(f"files/[0-9a-f]*/tree/work/{name}")}

        run("true")
        untouched = copies_of("d9/f99")
        for edit in ("seq 999 >> d0/f1", "rm -r d1; echo new > d1; chmod 700 d0"):
            expected = run(edit)
        assert copies_of("d9/f99") == untouched

        client.run("scatter", "--detach", "--name", "slow", "--index", "1", "--workdir", "project", "--cpus", "0.1", "--leaf", "sleep infinity")
        until("a shard of the slow job runs", lambda: client.json("gather", "show", "slow")["shards"]["running"])
        shell(client, "echo changed > project/d1")
        assert client.run("scatter", "--index", "1", "--workdir", "project", "--cpus", "0.1", "--leaf", "cat d1") == "changed\n"
        assert len(copies_of("d9/f99")) == 2
        client.run("gather", "cancel", "slow")
        assert client.run("gather", "retry", "slow", "--leaf", listing) == expected


@pytest.mark.long
def test_a_killed_client_leaves_only_whole_files(new_cluster):
    count, text = 3_000, "x" * 2_000
    with new_cluster(1) as cluster:
        client = cluster.client()
        job = client.run("scatter", "--detach", "--index", str(count), "--leaf", f"printf {text} > $COTERIE_OUT/$COTERIE_SHARD").strip()
        client.run("gather", "wait", job, seconds=5 * TIMEOUT)
        client.run("gather", "result", job, "--out", "all")
        assert [path.read_text() for path in (cluster.directory / "all").iterdir()] == [text] * count
        killed = client.start("killed", "gather", "result", job, "--out", "part")
        until("a file has arrived", lambda: (cluster.directory / "part/0").exists())
        killed.kill()
        killed.wait()
        assert {path.read_text() for path in (cluster.directory / "part").glob("[0-9]*")} == {text}


def test_credentials_share_neither_cache_nor_sources(new_cluster, programs):
    """No credential gets the results of another, from the cache or as a source. Every deletion names the jobs that keep the results."""
    with new_cluster(1) as cluster:
        operator = cluster.client()

        def user(name):
            client = Client(programs, cluster.directory, cluster.nodes[0].address)
            (key := cluster.directory / f"{name}.key").write_text(operator.json("credential", "create", "--name", name, "--allow", "jobs")["key"])
            key.chmod(0o600)
            client.environment["COTERIE_KEY_FILE"] = str(key)
            return client

        def draw(client, name, *flags):
            return client.run("scatter", "--name", name, "--cache", "--index", "2", "--leaf", "od -An -N16 -x /dev/urandom | tee $COTERIE_OUT/$COTERIE_SHARD", *flags)

        alice, bob = user("alice"), user("bob")
        drawn = draw(alice, "a1")
        assert len({drawn, draw(bob, "b1"), draw(operator, "o1")}) == 3
        draw(bob, "b2", "--refresh")
        assert draw(alice, "a2") == drawn
        for flags in (["--from", "a1"], ["--from", "a1", "--files", "*"], ["--file-from", "a1", "--index", "1"], ["--from", "b1", "--file-from", "a1"]):
            refused = bob.attempt("scatter", "--name", "taken", "--leaf", "cat", *flags)
            assert refused.returncode != 0 and not refused.stdout and "a1" in refused.stderr and "somebody else's" in refused.stderr, refused
        assert operator.attempt("gather", "show", "taken").returncode != 0
        for client, name in ((operator, "o2"), (alice, "a3")):
            assert client.run("scatter", "--name", name, "--cache", "--from", "a1", "--lines", "1", "--leaf", "cat") == drawn
            assert ran(client, name) == 2

        alice.run("scatter", "--detach", "--name", "held", "--index", "1", "--on", "none=such", "--leaf", "true")
        alice.run("scatter", "--detach", "--name", "waits", "--from", "a1", "--file-from", "a2", "--file-from", "held", "--leaf", "cat")
        assert alice.run("delete", "gather", "a1") == "gather/a1 deleted; its results are kept for: waits\n"
        assert alice.json("delete", "gather", "a2")["deleted"] == [{"kind": "Gather", "name": "a2", "keptFor": ["waits"]}]


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_the_cache_survives_an_upgrade(new_cluster, programs, previous_programs):
    """The results of the previous release are reused, and its client reads those that are referred to."""
    with new_cluster(programs=previous_programs) as cluster:
        def run(by, node, *sizes):
            done = Client(by, cluster.directory, node.socket).attempt(
                "scatter", *["--no-strict"] * (by == programs), "--cache", "--args", "--leaf", "head -c $1 /dev/urandom | base64 -w0; echo",
                stdin="".join(f"{size}\n" for size in sizes))
            assert done.returncode == 0, done.stderr
            return sorted(done.stdout.split())

        expected = run(previous_programs, cluster.nodes[0], 10, 5_000, 3_000_000)
        cluster.client().run("upgrade", "hold")
        for node in cluster.nodes:
            cluster.kill([node.name], with_pods=True)
            node.programs = programs
            cluster.start([node.name])
            cluster.await_agreement()
            assert run(programs, node, 3_000_000, 10, 5_000) == expected
        cluster.client().run("upgrade", "finish")
        cluster.await_level()
        for by in (previous_programs, programs):
            before = sum(map(stored, cluster.nodes))
            assert run(by, cluster.nodes[0], 5_000, 3_000_000, 10) == expected
            gate("bytes newly stored", sum(map(stored, cluster.nodes)) - before, 10_000)


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_chains_survive_an_upgrade(new_cluster, programs, previous_programs):
    """The previous release stores the sources, and its client also follows the new jobs."""
    with new_cluster(programs=previous_programs) as cluster:
        old, new = (Client(release, cluster.directory, cluster.nodes[0].socket) for release in (previous_programs, programs))
        first = ["scatter", "--cache", "--rows", "-", "--leaf", "head -c $n /dev/urandom | tee $COTERIE_OUT/$name | cksum"]
        sheet = "name,n\na,10\nb,70000\nc,2500000\n"
        expected = old.run(*first, "--name", "stored", stdin=sheet)

        def check(by, source):
            assert by.run("scatter", "--from", source, "--files", "*", "--leaf", "cksum") == expected
            assert by.run("scatter", "--file-from", source, "--index", "1", "--leaf", "for f in *; do cksum < $f; done") == expected

        cluster.await_level()
        old.run("upgrade", "hold")
        for node in cluster.nodes:
            cluster.kill([node.name], with_pods=True)
            node.programs = programs
            cluster.start([node.name])
            cluster.await_agreement()
            check(new, "stored")
        assert new.run("scatter", "--each", "stored", "--leaf", "cksum < $name") == expected
        new.run("upgrade", "finish")
        cluster.await_level()
        assert new.run(*first, "--no-strict", "--name", "reused", stdin=sheet) == expected
        before = sum(map(stored, cluster.nodes))
        for by, source in ((old, "stored"), (new, "reused")):
            check(by, source)
            new.run("scatter", "--detach", "--name", f"each-{source}", "--each", source, "--leaf", "cksum < $name")
            assert by.run("gather", "result", f"each-{source}") == expected
        gate("bytes newly stored", sum(map(stored, cluster.nodes)) - before, 50_000)
        new.run("scatter", "--name", "listed", "--index", "1", "--leaf", "echo new > $COTERIE_OUT/x", "--out", "by-new")
        old.run("gather", "result", "listed", "--out", "by-old")
        assert [path.read_text() for path in (cluster.directory / "by-old").iterdir()] == ["new\n"]


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_generated_chains_survive_an_upgrade(programs, previous_programs):
    """The differential test, with sources that the previous release has stored."""
    words = ["differential", "--chains", "30", "--earlier", previous_programs, "--programs", programs]
    subprocess.run([REPOSITORY / "scripts/check", *words], stdin=subprocess.DEVNULL, timeout=20 * TIMEOUT, check=True)


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_the_cache_of_the_previous_python_client_survives_an_upgrade(new_cluster, programs, previous_programs):
    with new_cluster(1, programs=previous_programs, http=True) as cluster:
        node, client = cluster.nodes[0], cluster.client()
        token = client.json("credential", "create", "--role", "operator")["key"]
        (cluster.directory / "project").mkdir()
        (cluster.directory / "project/draw.py").write_text(
            "import coterie, os\n"
            f"cluster = coterie.connect('http://127.0.0.1:{node.http_port}', token='{token}')\n"
            "print(*cluster.map(lambda n: os.urandom(n).hex(), [8, 9], cache=True).values())\n")
        command = f"cd project; PYTHONPATH={releases.export()}/clients/python/src {sys.executable} draw.py"
        drawn = shell(client, command)
        cluster.kill([node.name], with_pods=True)
        node.programs = programs
        cluster.start([node.name])
        cluster.await_level()
        assert shell(client, command) == drawn and len(drawn.split()) == 2
