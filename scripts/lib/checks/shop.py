"""Runs Examples/shop, which uses all six patterns, on three hosts. Needs root, and a network for the first run.

Its customers never retry, so every failed request shows. No order, queue job, log record or accounting row may be lost or wrong.
Each part gets a new cluster, and prints its figures as lines of JSON.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator

from checks import shop_acts, shop_leader, shop_power, shop_tcp_logs
from checks.shop_cluster import EXAMPLE, Figures, Shop
from cluster import install_packages, new_parser, require_root, workspace

PARTS = """parts:
  traffic   orders and searches through two rollouts, a switch of the log provider and a Redis switchover. Only the switchover may fail a
            request. No pod reads an older state than it has written, and no order, job, log record or accounting row is lost or wrong
  power     each host loses its power and returns, then the master again after a switchover, and then a master loses its volume. No
            acknowledged order is lost, and each is packed
  leader    in a rollout of an application that starts in 10 s, the leader's Service does not wait for such a start
  tcp-logs  a tcp and a syslog+tcp server stall and restart. No line is lost, or the pod's status reports the loss
  healthy   under traffic, `coterie status` lists no problem and no notice
"""
IMAGE_SECONDS = 1800


def add_images_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--images", type=os.path.abspath, help="a directory for the images, which are made only if it does not exist")


@contextlib.contextmanager
def shop_images(kept: str | None) -> Iterator[str]:
    require_root()
    install_packages("images")
    with workspace() as directory:
        images = kept or str(directory / "images")
        if not os.path.exists(images):
            subprocess.run([sys.executable, EXAMPLE / "make-images", images], stdout=sys.stderr, check=True, timeout=IMAGE_SECONDS)
        yield images


def main() -> int:
    parser = new_parser(__doc__, epilog=PARTS)
    parts: dict[str, Callable[[Shop], Iterator[Figures]]] = {
        "traffic": shop_acts.disturbed,
        "power": shop_power.outages,
        "leader": shop_leader.rollouts,
        "tcp-logs": lambda shop: shop_tcp_logs.stalls(shop, options.restarts),
        "healthy": lambda shop: shop_acts.healthy(shop, options.minutes),
    }
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts), metavar="PART")
    parser.add_argument("--minutes", type=float, default=10, help="how long the healthy shop runs (default: 10)")
    parser.add_argument("--restarts", type=int, default=50, help="how often each log server restarts (default: 50)")
    add_images_option(parser)
    options = parser.parse_args()
    if options.minutes <= 0 or options.restarts <= 0:
        parser.error("--minutes and --restarts must be positive")
    holds = True
    with shop_images(options.images) as images:
        for part in options.only:
            with Shop(options.binaries, images) as shop:
                for figures in parts[part](shop):
                    print(json.dumps({"part": part, **figures}), flush=True)
                    holds = holds and figures["holds"]
    return 0 if holds else 1
