"""Makes up the access log of a web server, which compresses like a real one."""

import random
import time
from pathlib import Path


def write_log(path: Path, size: int, seed: int = 1) -> None:
    """One line in a hundred ends with the status 500."""
    chance = random.Random(seed)

    def word() -> str:
        return "".join(chance.choices("etaoinshrdlucmfwyp", k=chance.randint(3, 9)))

    agents = [f"Mozilla/5.0 ({system}) Gecko/20100101 Firefox/{version}.0"
              for version in range(118, 130) for system in ("X11; Linux x86_64", "Windows NT 10.0; Win64; x64")]
    visitors = [(f"10.{chance.randrange(256)}.{chance.randrange(256)}.{chance.randrange(256)}", chance.choice(agents)) for _ in range(20_000)]
    pages = [f"/{chance.choice(['shop', 'api/v2', 'static', 'help'])}/{word()}/{word()}" for _ in range(3000)]
    statuses, second = [200] * 90 + [304] * 6 + [404] * 3 + [500], 1_700_000_000
    with path.open("w") as log:
        while log.tell() < size:
            second += 1
            stamp = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime(second))
            rows = zip(chance.choices(chance.sample(visitors, 40), k=300), chance.choices(pages[:60] * 3 + chance.sample(pages, 60), k=300),
                       chance.choices(statuses, k=300), strict=True)
            log.write("".join(f'{address} - - [{stamp}] "GET {page}?id={chance.getrandbits(20)} HTTP/1.1" {chance.getrandbits(15)} "{agent}" {status}\n'
                              for (address, agent), page, status in rows))
