"""Bindings of the Win32 functions that the standard library does not expose.

Each function raises OSError if it fails. The names are those of Microsoft's documentation.
"""

from __future__ import annotations

import ctypes
import sys
from ctypes import POINTER, c_size_t, c_uint64, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPDWORD
from typing import Any, Final

assert sys.platform == "win32"

GENERIC_READ: Final = 0x80000000
GENERIC_WRITE: Final = 0x40000000
FILE_SHARE_ALL: Final = 0x7
CREATE_NEW, CREATE_ALWAYS, OPEN_EXISTING, OPEN_ALWAYS = 1, 2, 3, 4
FILE_FLAG_BACKUP_SEMANTICS: Final = 0x02000000
FILE_FLAG_OPEN_REPARSE_POINT: Final = 0x00200000
END_OF_FILE: Final = 2**64 - 1
"""The offset at which `WriteFile` appends."""
MOVEFILE_REPLACE_EXISTING: Final = 0x1
MOVEFILE_WRITE_THROUGH: Final = 0x8
LOCKFILE_FAIL_IMMEDIATELY: Final = 0x1
LOCKFILE_EXCLUSIVE_LOCK: Final = 0x2
PROCESS_TERMINATE: Final = 0x1
PROCESS_SET_QUOTA: Final = 0x100
JOB_OBJECT_EXTENDED_LIMIT_INFORMATION: Final = 9
JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE: Final = 0x2000
ERROR_INVALID_FUNCTION: Final = 1
ERROR_ACCESS_DENIED: Final = 5
ERROR_SHARING_VIOLATION: Final = 32
ERROR_LOCK_VIOLATION: Final = 33
ERROR_HANDLE_EOF: Final = 38
ERROR_NOT_SUPPORTED: Final = 50
_INVALID_HANDLE: Final = HANDLE(-1).value


class Overlapped(ctypes.Structure):
    """`OVERLAPPED`, with its two 32-bit halves of the offset as one field."""

    _fields_ = (
        ("internal", c_size_t),
        ("internal_high", c_size_t),
        ("offset", c_uint64),
        ("event", HANDLE),
    )


class SecurityAttributes(ctypes.Structure):
    _fields_ = (("length", DWORD), ("descriptor", c_void_p), ("inherit_handle", BOOL))


class JobLimits(ctypes.Structure):
    """`JOBOBJECT_EXTENDED_LIMIT_INFORMATION`, of which PSDB sets only the flags."""

    _fields_ = (
        ("time_limits", c_uint64 * 2),
        ("flags", DWORD),
        ("working_set_limits", c_size_t * 2),
        ("active_process_limit", DWORD),
        ("affinity", c_size_t),
        ("scheduling", DWORD * 2),
        ("io_counters", c_uint64 * 6),
        ("memory_limits", c_size_t * 4),
    )


def _check(result: Any, _function: Any, _arguments: Any) -> Any:
    if not result or result == _INVALID_HANDLE:
        raise ctypes.WinError(ctypes.get_last_error())
    return result


def _bind(library: ctypes.WinDLL, name: str, result: Any, *arguments: Any) -> Any:
    function = getattr(library, name)
    function.restype, function.argtypes, function.errcheck = result, arguments, _check
    return function


_kernel = ctypes.WinDLL("kernel32", use_last_error=True)
_security = ctypes.WinDLL("advapi32", use_last_error=True)
_TRANSFER = (HANDLE, c_void_p, DWORD, LPDWORD, POINTER(Overlapped))

AssignProcessToJobObject = _bind(_kernel, "AssignProcessToJobObject", BOOL, HANDLE, HANDLE)
CloseHandle = _bind(_kernel, "CloseHandle", BOOL, HANDLE)
CreateFileW = _bind(
    _kernel, "CreateFileW", HANDLE, LPCWSTR, DWORD, DWORD, c_void_p, DWORD, DWORD, HANDLE
)
CreateJobObjectW = _bind(_kernel, "CreateJobObjectW", HANDLE, c_void_p, LPCWSTR)
FlushFileBuffers = _bind(_kernel, "FlushFileBuffers", BOOL, HANDLE)
LockFileEx = _bind(
    _kernel, "LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, POINTER(Overlapped)
)
MoveFileExW = _bind(_kernel, "MoveFileExW", BOOL, LPCWSTR, LPCWSTR, DWORD)
OpenProcess = _bind(_kernel, "OpenProcess", HANDLE, DWORD, BOOL, DWORD)
PeekNamedPipe = _bind(
    _kernel, "PeekNamedPipe", BOOL, HANDLE, c_void_p, DWORD, LPDWORD, LPDWORD, LPDWORD
)
ReadFile = _bind(_kernel, "ReadFile", BOOL, *_TRANSFER)
SetInformationJobObject = _bind(
    _kernel, "SetInformationJobObject", BOOL, HANDLE, ctypes.c_int, c_void_p, DWORD
)
UnlockFileEx = _bind(
    _kernel, "UnlockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, POINTER(Overlapped)
)
WriteFile = _bind(_kernel, "WriteFile", BOOL, *_TRANSFER)
_parse_descriptor = _bind(
    _security,
    "ConvertStringSecurityDescriptorToSecurityDescriptorW",
    BOOL,
    LPCWSTR,
    DWORD,
    POINTER(c_void_p),
    c_void_p,
)


def security_attributes(sddl: str) -> SecurityAttributes:
    """Return the attributes for a descriptor in Security Descriptor Definition Language."""
    descriptor = c_void_p()
    _parse_descriptor(sddl, 1, ctypes.byref(descriptor), None)
    return SecurityAttributes(ctypes.sizeof(SecurityAttributes), descriptor, False)
