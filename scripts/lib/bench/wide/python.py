"""The Python client's pools and jobs, beside the standard library's pool and joblib's own."""

import shlex
from collections.abc import Iterator

from bench.wide.case import Case, Peer
from bench.wide.desk import Desk
from bench.wide.inputs import write_table, write_tree
from bench.wide.notebook import PYTHON, Notebook, add_client

POOL = "ProcessPoolExecutor"
COMMON = """\
import atexit, concurrent.futures, joblib, numpy, pathlib, subprocess, time
fresh = lambda megabytes: numpy.random.default_rng().random(megabytes * 125_000)
"""
OURS = "import coterie, coterie.joblib; cluster = coterie.connect(); pool = coterie.Executor(); atexit.register(pool.shutdown); backend = 'coterie'"
THEIRS = f"pool = concurrent.futures.{POOL}(); backend = 'loky'"


def scripts() -> Iterator[Case]:
    def script(code: str) -> str:
        return f"cd notebook; {PYTHON} -c {shlex.quote(code)}"

    yield Case("py.import", "import coterie", script("import coterie"), [Peer("import the pool", script("import concurrent.futures.process"))], warms_up=True)
    for name, what, module, call in [("first", "a script with one call", "math", "math.sqrt, 4"),
                                     ("numpy-first", "a script with one call on numpy, which is shipped", "numpy", "numpy.sum, numpy.ones(9)"),
                                     ("numpy-again", "that script again", "numpy", "numpy.sum, numpy.ones(9)")]:
        ours, theirs = (script(f"import {module}, {package}\nwith {package}.{pool}() as pool: print(pool.submit({call}).result())")
                        for package, pool in (("coterie", "Executor"), ("concurrent.futures", POOL)))
        yield Case(f"py.{name}", what, ours, [Peer(POOL, theirs)], is_once=name == "numpy-first", warms_up=name == "numpy-again")


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()
    add_client(desk)
    if desk.is_small:
        yield from scripts()
    warm = "\nlist(pool.map(numpy.sum, [numpy.ones(9)] * 99))"
    ours, theirs = Notebook(desk, desk.ours, COMMON + OURS + warm), Notebook(desk, desk.theirs, COMMON + THEIRS + warm)

    def both(name: str, what: str, code: str, renew: str = "", peer: str = POOL) -> Case:
        return Case(f"py.{name}", what, ours.action(code), [Peer(peer, theirs.action(code))], renew=lambda: (ours.run(renew), theirs.run(renew)),
                    warms_up=peer != POOL)

    count, size = desk.pick(200, 5000), desk.pick(5, 100)
    array, loop = f"array = fresh({size // 5})", "with joblib.parallel_config(backend=backend, n_jobs=-1): out = sum(joblib.Parallel()({}))"
    yield both("submit", f"{count} futures", f"out = sum(x.result() for x in [pool.submit(abs, i) for i in range({count})])")
    yield both("map", f"map of {count * 20}", f"out = sum(pool.map(abs, range({count * 20}), chunksize=1000))")
    arrays = f"arrays = [fresh(1) for _ in range({size})]"
    yield both("serial", f"{size // 5} calls in turn with 1 MB each", f"out = [pool.submit(numpy.size, a).result() for a in arrays[:{size // 5}]]", arrays)
    yield both("sleeps", f"{size // 5} calls of 30 ms in turn", f"out = [pool.submit(time.sleep, 0.03).result() for _ in range({size // 5})]")
    yield both("arrays", f"map over {size} arrays of 1 MB", "out = sum(pool.map(numpy.size, arrays))", arrays)
    yield both("argument", f"an argument of {size} MB", "out = pool.submit(numpy.size, array).result()", f"array = fresh({size})")
    yield both("result", f"a result of {size} MB", f"out = pool.submit(numpy.ones, {size * 125_000}).result().size")
    yield both("shared", f"20 calls share {size // 5} MB", "out = sum(x.result() for x in [pool.submit(numpy.size, array) for _ in range(20)])", array)
    yield both("joblib", f"joblib, {count} small calls", loop.format(f"joblib.delayed(abs)(i) for i in range({count})"), peer="loky")
    yield both("joblib-array", f"joblib, 40 calls share {size // 5} MB", loop.format("joblib.delayed(numpy.size)(array) for _ in range(40)"), array, "loky")
    for name, count in [("durable", desk.pick(100, 2000)), ("durable-many", desk.pick(1000, 20_000))]:
        yield Case(f"py.{name}", f"cluster.map of {count}", ours.action(f"out = sum(cluster.map(abs, range({count})).values())"),
                   [Peer(POOL, theirs.action(f"out = sum(pool.map(abs, range({count})))"))])

    if desk.is_small:
        yield Case("py.command", "cluster.submit, one shard", ours.action("out = cluster.submit('echo 1').result()"),
                   [Peer("subprocess", theirs.action("out = subprocess.check_output('echo 1', shell=True, text=True)"))])
    # Each side gets new input, or the second would find it stored.
    size, count, top = desk.pick(5, 200), desk.pick(100, 1000), desk.directory / "notebook"
    yield Case("py.bulk", f"cluster.submit, {size} MB through cat",
               ours.action("pathlib.Path('got').write_bytes(cluster.submit('cat', input=pathlib.Path('table'), bytes=4 << 20).result_bytes())"),
               [Peer("the command line", "cd notebook; coterie scatter --bytes 4MiB --input table --leaf cat >got", shares_meter=True)],
               reset=lambda: write_table(top / "table", size), result="cd notebook; cmp got table; rm got table")
    leaf = 'gzip -n "$1"'
    yield Case("py.in-place", f"cluster.submit, gzip of {count} files in place",
               ours.action(f"cluster.submit({leaf!r}, shard_files=['small/*/*'], in_place=True).save_files()"),
               [Peer("the command line", f"cd notebook; coterie scatter --in-place --files 'small/*/*' --leaf '{leaf}'", shares_meter=True)],
               reset=lambda: write_tree(top / "small", count), result="cd notebook; ls small/*; zcat small/*/* | wc")
