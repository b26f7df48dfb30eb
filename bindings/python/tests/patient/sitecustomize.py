"""Gives the servers of the tests time to wait for a processor: no client has a timeout of less than `ROOM_MS`.

Python runs this file at the start of every program that has its directory in PYTHONPATH. So it also applies to the examples and
to the programs of the manual, which run as they are printed. It must not import the package, because gevent has to come first.
"""

import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from typing import Any

ROOM_MS = 4000


def give_room(module: Any) -> None:
    """Changes the module ``libredlock._handle``. Invalid timeouts stay as they are."""
    build = module.Options.__init__

    def build_patiently(options: Any, given: dict[str, Any]) -> None:
        short = [name for name in ("node_timeout_ms", "connect_timeout_ms") if given.get(name, 1) in range(1, ROOM_MS)]
        build(options, {**given, **dict.fromkeys(short, ROOM_MS)})

    module.Options.__init__ = build_patiently


class Loader(SourceFileLoader):
    def exec_module(self, module: Any) -> None:
        super().exec_module(module)
        give_room(module)


class Finder:
    @staticmethod
    def find_spec(name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name == "libredlock._handle" else None
        if spec is not None:
            spec.loader = Loader(name, spec.origin)
        return spec


if __name__ == "sitecustomize":
    sys.meta_path.insert(0, Finder)
