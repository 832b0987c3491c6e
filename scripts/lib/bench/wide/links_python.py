"""Python calls that share data, from a client over ten hosts on equal links, beside Dask's joblib backend on the same hosts."""

import shlex
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import Desk
from bench.wide.links import HOSTS, MEGABITS, link_probe
from bench.wide.notebook import PYTHON, Notebook, add_client
from engine_gates.common import LAPTOP
from shaped_lab import ShapedLab

HTTP_PORT, DASK_PORT = 7631, 8786
COLUMNS, FOLDS = 100, 5
COMMON = f"""\
import atexit, joblib, numpy, os, time
from sklearn.linear_model import Ridge
from sklearn.model_selection import GridSearchCV

def renew(megabytes):
    global X, y, seed
    X = numpy.random.default_rng(seed := seed + 1).random((megabytes * 125_000 // {COLUMNS}, {COLUMNS}))
    y = X @ numpy.arange({COLUMNS}) + numpy.sin(numpy.arange(len(X)))

def search(**backend):
    with joblib.parallel_config(n_jobs={HOSTS}, **backend):
        found = GridSearchCV(Ridge(), {{"alpha": [0.1, 1, 10, 100]}}, cv={FOLDS}, refit=False, error_score="raise").fit(X, y)
    return found.cv_results_["mean_test_score"].round(9).tolist()

def where(_):
    return Ridge and time.sleep(0.5) or os.getpid()

seed = 0
"""
#: All workers have started and imported scikit-learn before anything is timed.
OURS = """\
import coterie, coterie.joblib
def start(count):
    pool, seen = coterie.Executor(count), set()
    atexit.register(pool.shutdown)
    while len(seen) < count:
        seen.update(pool.map(where, range(count)))
    return pool
"""


def cases(desk: Desk) -> Iterator[Case]:
    options = desk.options
    lab = desk.start(ShapedLab(desk.programs, HOSTS, "--http", f"0.0.0.0:{HTTP_PORT}", megabits=options.megabits or MEGABITS))
    desk.client, first = lab.laptop, lab.nodes[0]
    desk.run("coterie credential create --role runner --file runner.key")
    del desk.client.environment["COTERIE_ADDRESS"]
    desk.client.environment |= {"COTERIE_URL": f"https://{first.ip}:{HTTP_PORT}", "COTERIE_KEY_FILE": str(lab.directory / "runner.key"),
                                "COTERIE_CA_FILE": str(first.data / "keys/authority.crt"), "OMP_NUM_THREADS": "1"}
    add_client(desk)
    ours = Notebook(desk, desk.ours, COMMON + OURS)

    size = options.megabytes or desk.pick(4, 40)
    calls = "out = {future.result() for future in [pool.submit(lambda X: time.sleep(0.5) or X.size, X) for _ in range(40)]}"
    yield Case("shared.value", f"40 calls on {2 * HOSTS} workers share {size} MB at {lab.megabits} Mbit/s", ours.action(calls), [],
               prepare=ours.action(f"pool = start({2 * HOSTS})"), renew=ours.action(f"renew({size})"), expected=ours.action("out = {X.size}"),
               probe=link_probe(lab, size * 10**6), goals={f"{LAPTOP} out": 1.1})
    if not desk.wants("shared.search"):
        return

    notebooks, peers = [ours], []
    ours.run(f"'pool' in globals() and pool.shutdown(); pool = start({HOSTS})")
    if not options.no_peers:
        scheduler = f"tcp://{first.ip}:{DASK_PORT}"
        commands = [first.inside(str(PYTHON), "-m", "distributed.cli.dask_scheduler", "--host", scheduler, "--no-dashboard")]
        commands += [node.inside(str(PYTHON), "-m", "distributed.cli.dask_worker", scheduler, "--host", node.ip, "--nthreads", "1", "--no-nanny",
                                 "--no-dashboard", "--memory-limit", "0", "--local-directory", str(lab.directory / "dask")) for node in lab.nodes]
        with desk.theirs.counting():
            for command in commands:
                desk.cleanup.enter_context(desk.running(shlex.join(command)))
        start = f"import distributed; client = distributed.Client({scheduler!r}, timeout=120); atexit.register(client.close)\n"
        # Dask's memory manager removes the copies that a broadcast makes, which then never ends.
        start += "client.amm.stop()\n"
        notebooks.append(Notebook(desk, desk.theirs, COMMON + start + f"client.wait_for_workers({HOSTS}); client.run(where, 0)"))
        # Dask is told which data the calls share, which is its best case.
        peers.append(Peer("Dask", notebooks[1].action("out = search(backend='dask', scatter=[X, y])"), most=1))
    size = options.megabytes or desk.pick(20, 200)
    yield Case("shared.search", f"GridSearchCV of {4 * FOLDS} fits, {size} MB at {lab.megabits} Mbit/s",
               ours.action("out = search(backend='coterie', executor=pool)"), peers,
               renew=lambda: [notebook.run(f"seed = {size}; renew({size})") for notebook in notebooks], is_once=True,
               probe=link_probe(lab, size * 10**6))
