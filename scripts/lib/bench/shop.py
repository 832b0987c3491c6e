"""Measures how long the leader's Service of Examples/shop is down in a rollout. Needs root, and a network for the first run."""

from collections.abc import Iterator
from pathlib import Path

from bench.options import parse_with_previous
from bench.report import report
from bench.rows import Row
from checks import shop_leader
from checks.shop import add_images_option, shop_images
from checks.shop_cluster import Shop
from cluster import Failure, new_parser


def measure(programs: Path, images: str) -> Iterator[Row]:
    with Shop(programs, images) as shop:
        for figures in list(shop_leader.rollouts(shop)):
            if not figures["outages"]:
                raise Failure(f"{figures['act']}: the leader has not changed")
            yield Row(f"{figures['act']}: longest outage, s", figures["longestOutageSeconds"])
            yield Row(f"{figures['act']}: down after the old leader has stopped, s", figures["downAfterStopSeconds"], most=1)


def main() -> int:
    parser = new_parser(__doc__)
    add_images_option(parser)
    options = parse_with_previous(parser)
    with shop_images(options.images) as images:
        return report({"leader": lambda programs: measure(programs, images)}, options.binaries, options.previous)
