// Linking this module keeps a process alive while it has no free file descriptor.
//
// On Linux, libdispatch runs Swift's tasks. Once a second, it opens /proc/TID/stat to count its
// runnable threads, and traps if that fails. This module replaces open(2) for the whole process, so
// only executables may depend on it.
