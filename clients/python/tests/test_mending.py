"""Seeing what the shards of a job do, and mending a job that has failed."""

from pathlib import Path

import pytest
from clusters import LocalCluster, until

import coterie


def test_a_failed_shard_shows_what_it_wrote_and_a_retry_mends_it(cluster: coterie.Cluster, tmp_path: Path) -> None:
    command = "echo $1 ${OMP_NUM_THREADS-}; echo e >&2; echo x > $COTERIE_OUT/$1; [ $1 = a ] || [ $FIXED ] || exit 65"
    job = cluster.submit(command, args=["a", "b"], cpus=0.5)
    with pytest.raises(coterie.JobFailed, match="standard output:\n    b 1"):
        job.result()
    assert [(chunk.stream, chunk.text) for chunk in job.logs(1)][:2] == [("stdout", "b 1\n"), ("stderr", "e\n")]
    assert job.failed_files(1) == {"b": b"x\n"}
    assert job.save_failed_files(tmp_path) == [1]
    assert [str(path.relative_to(tmp_path)) for path in tmp_path.glob("*/*")] == ["failed-1/b"]
    with pytest.warns(coterie.JobWarning, match="with the earlier variables"):
        job.retry(env={"FIXED": "1"}, cpus=0, shard_timeout=60)
    assert job.result() == "a 1\nb\n"


def test_a_retry_replaces_the_files_the_merge_and_the_tags(cluster: coterie.Cluster, tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.write_bytes(b"old\n")
    command = "cat data; [ $1 = a ] || grep -q new data || exit 65"
    job = cluster.submit(command, args=["a", "b"], files=[data], on={"kubernetes.io/os": "linux"})
    with pytest.raises(coterie.JobFailed):
        job.result()
    data.write_bytes(b"new\xff\n")
    with pytest.warns(coterie.JobWarning, match="1 of 2 shards keep the results"):
        job.retry(files=[data], merge="tr -d '\\377' | sort", on={})
    assert job.result() == "new\nold\n"


def test_a_stream_leaf_is_watched_and_stopped_for_one_shard(local: LocalCluster, cluster: coterie.Cluster) -> None:
    command = "while read -r word; do echo at $word >&2; [ $word != slow ] || sleep 600; echo $word; done"
    job = cluster.submit(command, input="slow\nquick\n", lines=1, stream_leaf=True, parallel=1, min_success=0.5)
    chunk = next(job.logs(follow=True, running=True))
    assert (chunk.shard, chunk.stream, chunk.text) == (0, "stderr", "at slow\n")
    until(lambda: [shard.shard for shard in job.running()] == [0])
    with local.connect(token=local.token("reader")) as reader, pytest.raises(coterie.CoterieError, match="does not allow"):
        list(coterie.Job(reader._transport, job.id).logs())
    assert job.cancel_shards([0], only_waiting=True) == []
    assert job.cancel_shards([0]) == [0]
    with pytest.warns(coterie.JobWarning, match="shard 0: cancelled"):
        assert job.result() == "quick\n"


def test_all_other_files_arrive_if_two_shards_write_one_name(cluster: coterie.Cluster, tmp_path: Path) -> None:
    job = cluster.submit("cd $COTERIE_OUT; echo $COTERIE_SHARD | tee run.log $COTERIE_SHARD", index=3)
    with pytest.raises(coterie.CoterieError, match="shard 0 and shard 1 both wrote .*, and 1 more"):
        job.save_files(tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"0": "0\n", "1": "1\n", "2": "2\n", "run.log": "0\n"}


def test_checkpoints_are_listed_saved_and_kept(cluster: coterie.Cluster, tmp_path: Path) -> None:
    command = "[ $1 = a ] && exit; printf 'half\\377' > run/new; mv run/new run/state; exit 65"
    job = cluster.submit(command, args=["a", "b"], checkpoint="run/state")
    with pytest.raises(coterie.JobFailed):
        job.result()
    assert [(checkpoint.shard, checkpoint.size) for checkpoint in job.checkpoints()] == [(1, 5)]
    assert job.save_checkpoints(tmp_path) == [1]
    assert (tmp_path / "checkpoint-1/run/state").read_bytes() == b"half\xff"
    with pytest.raises(coterie.CoterieError, match="checkpoint"):
        job.retry("head -c 4 run/state")
    with pytest.warns(coterie.JobWarning, match="1 of 2 shards keep the results"):
        job.retry("head -c 4 run/state", checkpoints="keep")
    assert job.result() == "half"
    assert job.checkpoints() == []


def test_a_failed_job_says_that_its_checkpoint_was_never_made(cluster: coterie.Cluster, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(coterie.JobFailed):
        cluster.submit("sleep 3.5; exit 65", args=["a"], checkpoint="stat").result()
    assert sum("without ever making its checkpoint stat:" in message for message in caplog.messages) == 1


def test_a_running_job_is_held_and_concluded_without_a_shard(cluster: coterie.Cluster) -> None:
    job = cluster.submit("[ $1 = a ] || sleep 600; echo $1", args=["a", "b"], merge="tr a A")
    until(lambda: job.status()["shards"]["successful"] == 1 and [shard.shard for shard in job.running()] == [1])
    job.update(parallel=0, retries=7)
    assert (job.status()["held"], job.status()["options"]["retries"]) == (True, "7")
    job.update(parallel="all")
    assert "held" not in job.status()
    job.cancel_shards([1])
    with pytest.raises(coterie.JobFailed, match=r"--min-success 0\.5"):
        job.result()
    job.retry(min_success=0.5)
    with pytest.warns(coterie.JobWarning):
        assert job.result() == "A\n"
