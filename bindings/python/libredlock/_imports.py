"""Keeps the package's imports eager under ``-X lazy_imports=all``.

A finalizer may release a lock at the end of the process, when Python can no longer import what the release needs.
"""

import sys


def keep_eager() -> None:
    """Exempts the modules of this package from lazy imports, and leaves the others to the program's own filter."""
    if sys.get_lazy_imports() != "all":
        return
    earlier = sys.get_lazy_imports_filter()

    def may_be_lazy(importer: str | None, name: str, names: tuple[str, ...] | None) -> bool:
        is_ours = str(importer).partition(".")[0] == __package__
        return not is_ours and (earlier is None or earlier(importer, name, names))

    sys.set_lazy_imports_filter(may_be_lazy)
