"""Objects of the C library that are freed when nothing refers to them any more."""

from ctypes import PYFUNCTYPE, c_void_p, py_object, pythonapi
from functools import partial
from typing import Any

_hide_from_collector = PYFUNCTYPE(None, py_object)(("PyObject_GC_UnTrack", pythonapi))
#: By the name of their C function for freeing.
_cell_types: dict[str, type[c_void_p]] = {}


def _new_cell_type(free: Any) -> type[c_void_p]:
    # Python discards an exception that a signal handler raises inside a finalizer, such as KeyboardInterrupt. Handlers only
    # run between bytecode instructions, so this finalizer is built from C callables and has none.
    kind = type("Cell", (c_void_p,), {"__slots__": (), "__del__": partial(free)})
    return _cell_types.setdefault(free.__name__, kind)


class Pointer:
    """Owns an object of the C library. Pass this object to C functions, or its ``_as_parameter_``, which ctypes converts faster.

    The garbage collector runs the finalizers of a cycle while other finalizers and weak references still reach its objects. So
    the cell with the address is hidden from the collector, and frees the C object only when its last reference has gone.
    """

    def __init__(self, free: Any, address: int | None = None) -> None:
        cell = (_cell_types.get(free.__name__) or _new_cell_type(free))(address)
        _hide_from_collector(cell)
        #: What ctypes passes. As an output parameter, it receives the address of a new object.
        self._as_parameter_ = cell
