"""The front end: PUT /orders/NUMBER, GET /orders/NUMBER and GET /search/WORD."""

import json
import logging
import re
import time
import urllib.request
from pathlib import Path
from typing import Any

from common import Handler, database, serve, stopping

REPORTS = Path("/reports")
COUPONS = {"WELCOME": "a free mug"}
PAYMENT_SECONDS = 1.5
SEARCH_SECONDS = 15


def accept(number: str, order: dict[str, Any]) -> None:
    name, total = str(order["name"]), str(order["total"])
    # This stands for the call to a payment provider.
    time.sleep(PAYMENT_SECONDS)
    report = {"version": 2, "orders": [{"id": number, "customer": {"name": name}, "total": total}]}
    (REPORTS / f"{number}.json").write_text(json.dumps(report))
    database.hset(f"order:{number}", mapping={"name": name, "total": total})
    database.hset("undispatched", number, "express" if order.get("express") else "standard")
    try:
        logging.info("order %s accepted, with %s", number, COUPONS[order["coupon"]] if "coupon" in order else "no coupon")
    except KeyError:
        # With --multiline, the log sidecar keeps the stack trace in one record with this message.
        logging.exception("order %s accepted, but its coupon is unknown", number)


class Web(Handler):
    def do_PUT(self) -> None:
        if not (match := re.fullmatch(r"/orders/(\d+)", self.path)):
            return self.answer(404, error="no such path")
        try:
            accept(match[1], json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        except (KeyError, TypeError, ValueError):
            return self.answer(400, error="an order is a JSON object with a name and a total")
        self.answer(200, accepted=match[1])

    def do_GET(self) -> None:
        if match := re.fullmatch(r"/orders/(\d+)", self.path):
            order = database.hgetall(f"order:{match[1]}")
            self.answer(200 if order else 404, order=order or None)
        elif match := re.fullmatch(r"/search/([a-z]+)", self.path):
            with urllib.request.urlopen(f"http://search/?q={match[1]}", timeout=SEARCH_SECONDS) as response:
                self.answer(200, products=response.read().decode().split())
        else:
            self.answer(404, error="no such path")


serve(Web)
stopping.wait()
