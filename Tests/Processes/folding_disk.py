"""Mounts a folder as a disk that, like that of a Mac, ignores case and Unicode form, and keeps the spelling of names.

    /usr/bin/python3 folding_disk.py FOLDER MOUNT-POINT inodes|no-inodes

With `no-inodes` each spelling has an inode number of its own, as on many FUSE and network disks.
"""

import os
import sys
import unicodedata

from fusepy import FUSE, Operations

FIELDS = "st_mode st_ino st_nlink st_size st_uid st_gid st_atime st_mtime st_ctime".split()


def folded(name):
    return unicodedata.normalize("NFD", name.casefold())


def real(path):
    place = sys.argv[1]
    for part in filter(None, path.split("/")):
        place = os.path.join(place, next((name for name in os.listdir(place) if folded(name) == folded(part)), part))
    return place


def on_path(function):
    return staticmethod(lambda path, *arguments: function(real(path), *arguments))


class Disk(Operations):
    mkdir, rmdir, unlink, chmod, readlink, open = map(on_path, (os.mkdir, os.rmdir, os.unlink, os.chmod, os.readlink, os.open))

    def getattr(self, path, handle=None):
        return {field: getattr(os.lstat(real(path)), field) for field in FIELDS}

    def readdir(self, path, handle):
        names = [".", "..", *os.listdir(real(path))]
        return [(name, self.getattr(f"{path}/{name}"), 0) for name in names]

    def create(self, path, mode):
        return os.open(real(path), os.O_RDWR | os.O_CREAT, mode)

    def read(self, path, size, offset, handle):
        return os.pread(handle, size, offset)

    def write(self, path, data, offset, handle):
        return os.pwrite(handle, data, offset)

    def release(self, path, handle):
        os.close(handle)

    def rename(self, old, new):
        os.rename(real(old), real(new))


if __name__ == "__main__":
    FUSE(Disk(), sys.argv[2], foreground=True, nothreads=True, use_ino=sys.argv[3] == "inodes", entry_timeout=0, attr_timeout=0)
