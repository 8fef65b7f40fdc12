"""Reports to systemd, if it has started this process as a service of Type=notify. See sd_notify(3)."""

import os
import socket
from contextlib import suppress


def report_started(status: str) -> None:
    """Notify systemd that the service is ready, and set the text that `systemctl status` shows.

    The function may be called repeatedly, and does nothing if systemd did not start this process.
    """
    if address := os.environ.get("NOTIFY_SOCKET"):
        # the variable may be left over from another service
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender, suppress(OSError):
            target = "\0" + address[1:] if address.startswith("@") else address
            sender.sendto(f"READY=1\nSTATUS={status}".encode(), socket.MSG_DONTWAIT, target)
