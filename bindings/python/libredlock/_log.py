"""Passes a report of the library to the log."""

import logging

from . import _native as native
from ._errors import in_seconds, log
from ._native import lib
from ._pointer import Pointer

_LEVELS = {native.LEVEL_INFO: logging.INFO, native.LEVEL_WARNING: logging.WARNING}


def log_report(report: Pointer) -> None:
    """Logs a report, unless the library's rate limit has suppressed it."""
    if level := _LEVELS.get(lib.redlock_wait_report_level(report)):
        log.log(level, "%s", in_seconds(lib.redlock_wait_report_message(report).decode(errors="replace")))
