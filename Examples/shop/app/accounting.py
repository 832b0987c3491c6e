"""The old consumer. It knows only files NAME.csv with semicolons, and deletes each when it has booked its rows."""

import csv
import json
from pathlib import Path

from common import database, stopping

REPORTS = Path("/reports")
POLL_SECONDS = 1


def book() -> None:
    for path in REPORTS.glob("[!.]*.csv"):
        with path.open(newline="", encoding="utf-8") as file:
            for row in csv.DictReader(file, delimiter=";"):
                database.hset("booked", row["id"], json.dumps({"name": row["name"], "total": row["total"]}))
        path.unlink()


while not stopping.wait(POLL_SECONDS):
    book()
book()
