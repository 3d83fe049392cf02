"""Adds the system calls that the nodes' code uses to a Python whose `os` module lacks them.

The image's Python has them. Portable builds, such as conda's, are compiled for an old C library and
leave them out, although the kernel has them.
"""

import ctypes
import os
import sys

_LIBC = ctypes.CDLL(None, use_errno=True)
# The same on every architecture. glibc has a function for it only since 2.36.
_SYS_PIDFD_OPEN = 434
_MFD_CLOEXEC = 1


def _checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def pidfd_open(pid, flags=0):
    return _checked(_LIBC.syscall(_SYS_PIDFD_OPEN, pid, flags))


def memfd_create(name):
    return _checked(_LIBC.memfd_create(os.fsencode(name), _MFD_CLOEXEC))


def copy_file_range(source, target, count):
    return _checked(_LIBC.copy_file_range(source, None, target, None, ctypes.c_size_t(count), 0))


def add_missing():
    for call in (pidfd_open, memfd_create, copy_file_range):
        if sys.platform == "linux" and not hasattr(os, call.__name__):
            setattr(os, call.__name__, call)
