import gzip
import io
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from clusters import TIMEOUT, LocalCluster

import coterie


def test_another_process_fetches_the_result(cluster: coterie.Cluster, local: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "train.py").write_text("import os; print('rate', os.environ['RATE'])")
    job = cluster.submit("python3 train.py", workdir=tmp_path, env={"RATE": "0,1 µ"})
    assert local.script(tmp_path, f"import coterie; print(coterie.connect().job({job.id!r}).result(), end='')") == "rate 0,1 µ\n"
    assert local.run("gather", "result", job.id) == "rate 0,1 µ\n"
    job.delete()
    with pytest.raises(coterie.CoterieError) as caught:
        cluster.job(job.id)
    assert caught.value.code == "notFound"


def test_deleting_a_source_names_the_jobs_that_keep_it(cluster: coterie.Cluster) -> None:
    source = cluster.submit("echo > $COTERIE_OUT/x")
    source.wait()
    held = cluster.submit("true", on={"none": "such"})
    user = cluster.submit("true", file_from=[source.id, held.id])
    assert source.delete() == [user.id]
    held.cancel()
    assert held.delete() == []


def test_binary_input_and_large_files(cluster: coterie.Cluster, tmp_path: Path) -> None:
    """The second job uses the archive of the first."""
    data = random.Random(1).randbytes(2 << 20)
    (tmp_path / "data").write_bytes(data)
    for _ in range(2):
        job = cluster.submit("cat - data", input=tmp_path / "data", files=[tmp_path / "data"])
        assert bool(job.result_bytes(TIMEOUT) == 2 * data)


def test_lines_and_merge(cluster: coterie.Cluster) -> None:
    assert cluster.submit("wc -l", input="x\n" * 25, lines=10, merge="xargs").result(TIMEOUT) == "10 10 5\n"


def test_failed_shards_are_reported_and_retried(cluster: coterie.Cluster) -> None:
    command = '[ "$1" != bad ] || { echo "no table" >&2; exit 65; }; echo "$1" | tee "$COTERIE_OUT/copy"'
    job = cluster.submit(command, args=["two\nlines", "bad", "$(id)"])
    results: list[coterie.ShardResult] = []
    with pytest.raises(coterie.JobFailed, match=r"shard 1 \(bad\): exit code 65 \(on node\d\)\n    no table"):
        results.extend(job.results())
    assert [(result.ok, result.text, result.stderr, result.files) for result in results] == [
        (True, "two\nlines\n", "", {"copy": b"two\nlines\n"}),
        (False, "", "no table\n", {}),
        (True, "$(id)\n", "", {"copy": b"$(id)\n"}),
    ]
    with pytest.warns(coterie.JobWarning, match="2 of 3 shards keep the results that they made with the earlier leaf"):
        job.retry("echo repaired")
    assert job.result(TIMEOUT) == "two\nlines\nrepaired\n$(id)\n"


def test_timeout_and_cancel(cluster: coterie.Cluster) -> None:
    job = cluster.submit("sleep 3600")
    with pytest.raises(TimeoutError):
        job.result(0.05)
    job.cancel()
    with pytest.raises(coterie.JobFailed, match="was cancelled"):
        job.result(TIMEOUT)


def test_only_complete_reads_of_own_unnamed_jobs_are_acknowledged(cluster: coterie.Cluster) -> None:
    def is_collected(read: Callable[[coterie.Job], object], **options: Any) -> bool:
        job = cluster.submit("echo", index=2, **options)
        job.wait(TIMEOUT)
        read(job)
        return bool(job.status()["collected"])

    assert is_collected(coterie.Job.result)
    assert is_collected(coterie.Job.result_bytes, merge="cat")
    assert is_collected(lambda job: list(job.results()))
    assert not is_collected(lambda job: list(job.results()), merge="cat")
    assert not is_collected(lambda job: (next(job.results()), cluster.job(job.id).result()))
    assert not is_collected(coterie.Job.result, name="named")
    assert not is_collected(coterie.Job.result, keep=60)


def test_warnings_about_the_input_are_shown(cluster: coterie.Cluster) -> None:
    with pytest.warns(coterie.JobWarning, match="UTF-16") as caught:
        cluster.submit("cat", input="a\nb\n".encode("utf-16"), lines=1, strict=False)
    assert caught[0].filename == __file__


def test_a_file_at_its_end_is_refused(cluster: coterie.Cluster) -> None:
    file = io.BytesIO()
    file.write(b"not rewound")
    with pytest.raises(ValueError, match="seek"):
        cluster.submit("cat", input=file)


def test_csv_has_one_header(cluster: coterie.Cluster) -> None:
    table = 'name,note\nada,"two\nlines"\ngrace,x\n'
    job = cluster.submit("cat", input=table, csv=True, lines=1, keep=60)
    assert (job.result(TIMEOUT), [result.text for result in job.results()][1]) == (table, "name,note\ngrace,x\n")


def test_a_repeated_header_is_recognised_stated_or_warned_about(cluster: coterie.Cluster) -> None:
    def result(**options: Any) -> str:
        return cluster.submit("echo total,unit; sed 1d", input="a,b\n1,2\n3,4\n5,6\n", csv=True, lines=1, **options).result(TIMEOUT)

    with pytest.warns(coterie.JobWarning, match="header"):
        assert result(strict=False).count("total") == 3
    assert result() == result(output_header=1) == "total,unit\n1,2\n3,4\n5,6\n"


def test_compressed_input_is_decoded_or_warned_about(cluster: coterie.Cluster) -> None:
    data = gzip.compress(b"line\n" * 1000)
    with pytest.warns(coterie.JobWarning, match="compressed with gzip.*decompress=True"):
        cluster.submit("wc -l", input=data)
    assert cluster.submit("wc -l", input=data, lines=600).result(TIMEOUT) == "600\n400\n"
    assert cluster.submit("wc -l", input=data, decompress=True).result(TIMEOUT) == "1000\n"
    assert cluster.submit("cat", input=data, shards=1).result_bytes(TIMEOUT) == data
    assert cluster.submit("wc -l", input=data, csv=True, shards=1).result(TIMEOUT) == "1000\n"


def test_times_and_modes_arrive(cluster: coterie.Cluster, tmp_path: Path) -> None:
    for name, time in (("built", 1_700_000_000_100_000_000), ("source", 1_700_000_000_200_000_000)):
        (tmp_path / name).touch(0o700)
        os.utime(tmp_path / name, ns=(time, time))
    job = cluster.submit("stat -c '%a %.1Y' built source", workdir=tmp_path)
    assert job.result(TIMEOUT) == "700 1700000000.1\n700 1700000000.2\n"


def test_the_files_of_a_merge_are_read_before_it_is_acknowledged(cluster: coterie.Cluster) -> None:
    job = cluster.submit("echo part", index=2, merge='tee "$COTERIE_OUT/all"')
    assert (job.result(TIMEOUT), job.status()["collected"]) == ("part\npart\n", False)
    assert (job.merge_files(), job.status()["collected"]) == ({"all": b"part\npart\n"}, True)


def test_the_files_of_shards_are_read_before_they_are_acknowledged(cluster: coterie.Cluster) -> None:
    job = cluster.submit('echo part | tee "$COTERIE_OUT/part"')
    assert (job.result(TIMEOUT), job.status()["collected"]) == ("part\n", False)
    assert ([result.files for result in job.results()], job.status()["collected"]) == ([{"part": b"part\n"}], True)


def test_discarded_files_are_named(cluster: coterie.Cluster) -> None:
    with pytest.warns(coterie.JobWarning, match="discarded.*out.csv"):
        cluster.submit("echo 1 >out.csv").result(TIMEOUT)
    with pytest.warns(coterie.JobWarning, match="discarded.*out.csv"):
        (result,) = cluster.submit("echo 1 >out.csv").results()
    assert "out.csv" in result.discarded
    with pytest.warns(coterie.JobWarning, match="not returned.*out.csv"), coterie.Executor(1, cluster=cluster) as pool:
        pool.submit(Path("out.csv").write_text, "1").result(TIMEOUT)


def test_failed_shards_of_a_partial_job_are_named_once(cluster: coterie.Cluster, tmp_path: Path) -> None:
    id = cluster.submit('[ "$COTERIE_SHARD" = 0 ] || exit 65', index=2, min_success=0.5, keep=60).id
    reads: list[Callable[[coterie.Job], object]] = [
        coterie.Job.result,
        lambda job: list(job.results()),
        lambda job: job.save_files(tmp_path),
    ]
    for read in reads:
        job = cluster.job(id)
        with pytest.warns(coterie.JobWarning, match="1 of 2 shards failed.*shard 1: exit code 65") as caught:
            read(job)
            job.result_bytes()
        assert [each.filename for each in caught] == [__file__]


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_a_missing_program_in_a_pipeline_is_a_failure_or_a_warning(cluster: coterie.Cluster, shell: str) -> None:
    with pytest.raises(coterie.JobFailed, match="exit code 127"):
        cluster.submit("nosuchtool | wc -l").result(TIMEOUT)
    with pytest.warns(coterie.JobWarning, match="shard 0 succeeded, but its shell did not find a program"):
        assert cluster.submit("nosuchtool | wc -l", shell=shell, strict=False).result(TIMEOUT) == "0\n"
    assert cluster.submit("echo 'key: not found' >&2", shell=shell, strict=False).result(TIMEOUT) == ""


def test_a_space_in_a_query(cluster: coterie.Cluster) -> None:
    assert cluster.submit("wc -l", input="From a\nFrom+\nFrom b\n2\n", record_start="From ", lines=1).result(TIMEOUT) == "2\n2\n"


def test_forms_of_a_grid(cluster: coterie.Cluster) -> None:
    assert cluster.submit("echo $x", grid="x=1..2").result(TIMEOUT) == "1\n2\n"
    with pytest.raises(TypeError, match="list of axes"):
        cluster.submit("echo $x", grid={"x": [1, 2]})  # type: ignore[arg-type]
