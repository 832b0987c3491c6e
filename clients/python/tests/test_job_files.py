"""Files as shards, and the directory of `save_files`. Tests/Differential compares their results with the other clients'."""

import io
import tarfile
from pathlib import Path

import pytest

import coterie
from coterie._files._output import OutputFolder


def test_patterns_decide_the_path_of_each_file(cluster: coterie.Cluster, tmp_path: Path) -> None:
    for name in ("a/in.txt", "b/in.txt", "b/.hidden", "[x]"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(name)
    job = cluster.submit('echo "$1: $(cat "$1")"', shard_files=[tmp_path / "*/in.txt", tmp_path / "b", tmp_path / "[x]"])
    assert job.result() == "a/in.txt: a/in.txt\nb/in.txt: b/in.txt\n[x]: [x]\n"
    with pytest.raises(FileNotFoundError, match="no file matches"):
        cluster.submit("cat", shard_files=[tmp_path / "*.jpg"])
    with pytest.raises(ValueError, match="csv cannot be combined with record_lines"):
        cluster.submit("cat", input="a", csv=True, record_lines=2)


def test_a_failed_job_leaves_its_files_beside_older_ones(cluster: coterie.Cluster, tmp_path: Path) -> None:
    (tmp_path / "1").write_text("old")
    job = cluster.submit("cd $COTERIE_OUT; echo new > $COTERIE_SHARD; ln -s 0 link; exit $((COTERIE_SHARD * 65))", index=2)
    with pytest.raises(coterie.JobFailed), pytest.warns(coterie.JobWarning, match="1 file that this job did not write: 1"):
        job.save_files(tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"0": "new\n", "1": "old", "link": "new\n"}


def archive(*names: str) -> bytes:
    """`NAME>TARGET` is a link."""
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w") as tar:
        for name, _, target in (name.partition(">") for name in names):
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE if target else tarfile.REGTYPE, target
            tar.addfile(entry)
    return data.getvalue()


@pytest.mark.parametrize("names", [["../x"], ["up>..", "up/x"], ["link/x"], ["taken"]])
def test_nothing_is_written_outside_or_twice(tmp_path: Path, names: list[str]) -> None:
    folder = OutputFolder(tmp_path / "out")
    folder.install(archive("taken", "link>.."), "shard 0")
    if is_clash := names in (["link/x"], ["taken"]):
        folder.install(archive("harmless", *names), "shard 1")
        assert folder.clash
    else:
        with pytest.raises(coterie.CoterieError):
            folder.install(archive("harmless", *names), "shard 1")
    assert [path.name for path in tmp_path.iterdir()] == ["out"]
    assert sorted(path.name for path in (tmp_path / "out").iterdir()) == ["harmless"] * is_clash + ["link", "taken"]
