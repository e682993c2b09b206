# SPDX-License-Identifier: Apache-2.0
"""Disks that lose unsynced data in a simulated power cut. Only root can create them."""

import contextlib
import fcntl
import os
import pathlib
import struct
import subprocess
import time

IMAGE_BYTES = 1 << 30  # sparse
# FS_IOC_SHUTDOWN with the flag NOLOGFLUSH, which xfstests uses to simulate a crash.
SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, struct.pack("I", 2)
UNMOUNTED_WITHIN = 60


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise OSError(f"{command[0]}: {' '.join(done.stderr.split())}")


class Disk:
    """A file system in an image, mounted through a loop device. The kernel frees the device when
    the file system is unmounted, at the latest with the mount namespace."""

    def __init__(self, path, filesystem):
        self.path, self.image = path, path.with_suffix(".img")
        self.path.mkdir()
        with open(self.image, "wb") as image:
            image.truncate(IMAGE_BYTES)
        run(f"mkfs.{filesystem}", "-q", self.image)
        self.mount()

    def mount(self):
        run("mount", "-o", "loop", self.image, self.path)
        self._root = os.open(self.path, os.O_RDONLY)
        device = os.fstat(self._root).st_dev
        self._backing = pathlib.Path(
            f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file"
        )
        if not self._is_attached():  # shut_down() must never reach another file system
            raise OSError(f"{self.path} is not on {self.image}")

    def shut_down(self):
        """Stops the file system at once. Data and metadata that it has not written are lost."""
        fcntl.ioctl(self._root, SHUTDOWN, NO_LOG_FLUSH)

    def unmount(self):
        """Also waits for the loop device. As long as that exists, a new mount would get the stopped
        file system again."""
        os.close(self._root)
        deadline = time.monotonic() + UNMOUNTED_WITHIN
        while self._is_attached():
            if time.monotonic() > deadline:
                raise OSError(f"{self.path} is still in use")
            with contextlib.suppress(OSError):  # io_uring closes its files after the process ends
                if self._is_mounted():
                    run("umount", self.path)
            time.sleep(0.005)

    def _is_mounted(self):
        return f" {self.path} " in pathlib.Path("/proc/self/mounts").read_text()

    def _is_attached(self):
        try:
            return self._backing.read_text().strip() == str(self.image)
        except OSError:
            return False


def cut_power(disks):
    """`disks` has the disk of each node. Kills the nodes, and mounts what is left on the disks."""
    # A machine without power sends nothing, so the processes stop before their disks do.
    for node in disks:
        node.pause()
    for disk in disks.values():
        disk.shut_down()
    for node in disks:
        node.kill()
    for disk in disks.values():
        disk.unmount()
        disk.mount()
