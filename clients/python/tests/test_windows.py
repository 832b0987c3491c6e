"""The client in a Python without the modules and names that Windows lacks. Its paths and files are still those of Linux."""

import os
import sys
from pathlib import Path

import pytest
from clusters import LocalCluster, write
from test_job_files import archive

import coterie
from coterie._files import _here
from coterie._files._archive import project_tree
from coterie._files._distributions import Distribution
from coterie._files._output import OutputFolder
from coterie._files._written import Output
from coterie._protocol import File

LIKE_WINDOWS = f"import runpy; runpy.run_path({str(Path(__file__).with_name('like_windows.py'))!r}); import coterie\n"


def test_jobs_calls_queues_and_locks_work(local: LocalCluster, cluster: coterie.Cluster, tmp_path: Path) -> None:
    program = f"""
cluster = coterie.connect({cluster.url!r}, token={local.token("operator")!r})
print(cluster.submit("echo $1", args=["job"]).result().strip())
with coterie.Executor(1, cluster=cluster) as pool:
    print(*pool.map(lambda n: n * n, [2, 3]))
with cluster.lock("windows", timeout=60):
    cluster.queue("windows").put("item")
with cluster.queue("windows").reserve(60) as item:
    print(item.text)
"""
    assert local.script(tmp_path, LIKE_WINDOWS + program) == "job\n4 9\nitem\n"


def test_an_unknown_cluster_is_reported(local: LocalCluster, tmp_path: Path) -> None:
    program = """
try:
    coterie.connect("elsewhere")
except coterie.CoterieError as error:
    print(error.code)
"""
    assert local.script(tmp_path, LIKE_WINDOWS + program) == "noCluster\n"


def test_paths_scripts_and_folders_mean_the_same_on_the_nodes(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"data/a.txt": "one", "run.sh": "#!/bin/sh\necho ran\n"})
    program = r"""
import os, pathlib, warnings
cluster = coterie.connect(URL, token=TOKEN)
with coterie.Executor(1, cluster=cluster, files=["data"]) as pool, warnings.catch_warnings(record=True) as said:
    print(*pool.map(os.path.exists, ["data\\a.txt", "data\\b.txt"]), end=" ")
    print(pool.submit(lambda rows: rows, [{"f": ".\\data\\a.txt"}, "a\\d"]).result())
print(*[str(each.message).partition(":")[0] for each in said if "slashes" in str(each.message)])
print(cluster.submit('cat "$1"; echo; ./run.sh; stat -c %a data/a.txt', args=["data\\a.txt"], files=["data", "run.sh"], retries=0).result())
try:
    cluster.submit("pwd", here=True)
except ValueError as error:
    print("path on the nodes" in str(error))
"""
    with local.connect() as cluster:
        names = f"URL, TOKEN = {cluster.url!r}, {local.token('operator')!r}"
    assert local.script(tmp_path, LIKE_WINDOWS + names + program).splitlines() == [
        r"True False [{'f': './data/a.txt'}, 'a\\d']",
        r"calls get the names of shipped files with slashes, such as data/a.txt for data\a.txt",
        *["one", "ran", "644", "", "True"],
    ]


NAMES = {
    "..\\up": "..%5Cup",
    "C:drive": "C%3Adrive",
    "\\\\server\\share": "%5C%5Cserver%5Cshare",
    "a.txt:stream": "a.txt%3Astream",
    "nul": "%6Eul",
    "COM1 .txt": "%43OM1 .txt",
    ".. /up": "..%20/up",
    "dot.": "dot%2E",
}


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("system", ["linux", "win32"])
def test_a_returned_name_is_an_ordinary_file_in_the_folder(tmp_path: Path, name: str, system: str) -> None:
    folder, output = OutputFolder(tmp_path / "job"), Output(tmp_path / "calls")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "platform", system)
        folder.install(archive(name, "console.log"), "shard 0")
        output.write([File(name, False, b""), File("console.log", False, b"")], "worker")
    for top in (tmp_path / "job", tmp_path / "calls"):
        found = {str(path.relative_to(top)) for path in top.rglob("*") if path.is_file()}
        assert found == {name if system == "linux" else NAMES[name], "console.log"}
    assert not folder.other_files_warning()
    if system == "linux":
        assert not folder.clash
        output.check()
    else:
        assert f"Windows cannot store the name {name.partition('/')[0]!r} of shard 0" in str(folder.clash)
        with pytest.raises(coterie.CoterieError, match="Windows cannot store"):
            output.check()


def test_a_script_with_the_line_ends_of_windows_is_named(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    write(tmp_path, {"tool.py": "#!/usr/bin/python3\r\n", "z.sh": "#!/bin/sh\r\n"})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        project_tree(tmp_path, [])
    assert [f"{tmp_path}/z.sh has the line ends of Windows" in message for message in caplog.messages] == [True]


def test_an_absolute_here_is_not_looked_up_on_a_mac(tmp_path: Path) -> None:
    os.symlink(tmp_path, tmp_path / "link")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        fields = _here.fields(tmp_path / "link")
    assert fields == {"here": f"{tmp_path}/link"}


def test_nodes_need_no_dependency_that_is_only_for_the_clients_system(tmp_path: Path) -> None:
    lines = ["six", "pywin32; sys_platform == 'win32'", 'appnope; platform_system=="Darwin"', "both; os_name == 'nt' or os_name == 'posix'"]
    write(tmp_path, {"METADATA": "".join(f"Requires-Dist: {line}\n" for line in lines)})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        names = {name for name, _ in Distribution(tmp_path, "tool", "1", ()).requirements("")}
    assert names == {"six", "both"}
