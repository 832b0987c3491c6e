"""The text of the results: a row as it is measured, the ranking, and the comparison of two builds."""

from collections.abc import Iterator, Sequence

from bench.wide.case import Result, Side
from bench.wide.desk import LARGE

HEADER = f"{'':29}{'wall ms':>18}{'':7}{'CPU ms':>18}\n{'':29}" + f"{'Coterie':>9}{'peer':>9}{'ratio':>7}" * 2
#: A row counts as slower above this ratio, and beyond the noise of starting a process.
SLOWER, NOISE_SECONDS = 1.1, 0.005


def verdict(value: float, most: float | None) -> str:
    return "" if most is None else f" (at most {most:g}, {'met' if value <= most else 'missed'})"


def times(ours: Side, peer: Side | None) -> str:
    if peer is None:
        return "".join(f"{seconds * 1e3:9,.0f}{'':16}" for seconds in (ours.wall, ours.cpu))
    return "".join(f"{a * 1e3:9,.0f}{b * 1e3:9,.0f}{a / b:7.2f}" for a, b in ((ours.wall, peer.wall), (ours.cpu, peer.cpu)))


def lines(result: Result, *, details: bool) -> Iterator[str]:
    title, ours = f"{result.name:23}{result.size:6}", result.ours
    for peer in result.peers:
        yield f"{title}{times(ours, peer)}  {result.what} | {peer.name}{verdict(ours.wall / peer.wall, peer.most)}"
    if not result.peers:
        yield f"{title}{times(ours, None)}  {result.what}"
    for key, most in result.goals.items():
        yield f"{'':29}{key}: {ours.figures[key]:.2f}{verdict(ours.figures[key], most)}"
    for side in [ours, *result.peers] if details and ours.figures else []:
        yield f"{'':29}{side.name}: " + ", ".join(f"{key} {value:.2f}" for key, value in side.figures.items())


def ranking(results: Sequence[Result]) -> Iterator[str]:
    """Each row with its largest input, by the seconds that a user waits longer than for the first peer."""
    largest = {result.name: result for result in sorted(results, key=lambda result: result.size == LARGE) if result.peers}
    if largest:
        yield f"\nBy the time lost:\n{'':18}" + HEADER.replace("\n", f"\n{'lost s':>9}{'CPU s':>7}  ")
    for result in sorted(largest.values(), key=lambda result: result.peers[0].wall - result.ours.wall):
        ours, peer = result.ours, result.peers[0]
        yield f"{ours.wall - peer.wall:9.2f}{ours.cpu - peer.cpu:7.2f}  {next(lines(result, details=False))}"


def slower(results: Sequence[Result], earlier: Sequence[Result]) -> Iterator[str]:
    """The rows in which Coterie needs more wall or CPU time than it did for the same input."""
    before = {(result.name, result.size, result.what): result.ours for result in earlier}
    for result in results:
        now, then = result.ours, before.get((result.name, result.size, result.what))
        if then and any(a > max(b * SLOWER, b + NOISE_SECONDS) for a, b in ((now.wall, then.wall), (now.cpu, then.cpu))):
            yield f"{result.name:23}{result.size:6}{times(now, then)}  {result.what}"
