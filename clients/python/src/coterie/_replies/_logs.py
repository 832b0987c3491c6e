"""Passes the log records of calls to the client's handlers, which a forked process would have inherited."""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Iterable, Iterator

from .._protocol import RECORD_BYTES

_PLAIN = (str, int, float, bool, type(None))
_FORMATTER = logging.Formatter(logging.BASIC_FORMAT)


def _has_handlers(logger: logging.Logger) -> bool:
    return any(not isinstance(handler, logging.NullHandler | Forwarder) for handler in logger.handlers)


def _chain(name: str) -> Iterator[logging.Logger]:
    logger: logging.Logger | None = logging.getLogger(name)
    while logger:
        yield logger
        logger = logger.parent if logger.propagate else None


def _loggers() -> list[logging.Logger]:
    return [logging.root, *(each for each in logging.root.manager.loggerDict.copy().values() if isinstance(each, logging.Logger))]


def levels() -> dict[str, int]:
    return dict(sorted((logger.name, logger.level) for logger in _loggers() if logger.level or logger is logging.root))


def handled() -> list[str]:
    """The loggers that have handlers, unless one above them has. Calls can set up the others themselves."""

    def is_covered(logger: logging.Logger | None) -> bool:
        return logger is not None and (_has_handlers(logger) or is_covered(logger.parent))

    return sorted(logger.name for logger in _loggers() if _has_handlers(logger) and not is_covered(logger.parent))


class Forwarder(logging.Handler):
    """A worker's log handler. It appends each record to a file as a line of JSON, from where it goes to the client."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def install(self, levels: dict[str, int], loggers: Iterable[str]) -> None:
        for name, level in levels.items():
            logging.getLogger(name).setLevel(level)
        for name in loggers:
            logging.getLogger(name).addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = _FORMATTER.format(record)  # Fills in `message` and `exc_text`.
            fields = {name: value if isinstance(value, _PLAIN) else str(value) for name, value in vars(record).items()}
            fields |= {"msg": record.message, "args": None, "exc_info": None}
            # The line names the loggers with handlers here. A module may have added the same in the client, which skips them.
            line = json.dumps([fields, [logger.name for logger in _chain(record.name) if _has_handlers(logger)]]).encode() + b"\n"
            if os.fstat(self._descriptor).st_size + len(line) <= RECORD_BYTES:
                os.write(self._descriptor, line)
            else:
                os.write(2, f"{text}\n".encode(errors="replace"))
        except Exception:
            self.handleError(record)


def _records(lines: bytes) -> Iterator[tuple[logging.LogRecord, list[str]]]:
    """Yields each record with the loggers whose handlers have already got it in the worker."""
    for line in lines.splitlines():
        try:
            fields, done = json.loads(line)
        except ValueError:
            continue  # The line is incomplete, because its process was killed.
        yield logging.makeLogRecord(fields), done


def as_text(lines: bytes) -> str:
    return "".join(f"{_FORMATTER.format(record)}\n" for record, done in _records(lines) if not done)


def replay(lines: bytes) -> None:
    for record, done in _records(lines):
        loggers = list(_chain(record.name))
        if record.levelno > logging.root.manager.disable and not loggers[0].disabled and loggers[0].filter(record):
            handlers = [handler for logger in loggers if logger.name not in done for handler in logger.handlers]
            for handler in handlers if handlers or done else filter(None, [logging.lastResort]):
                if record.levelno >= handler.level:
                    handler.handle(record)
