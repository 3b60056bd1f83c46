"""The CLOSE requests on the clients' network."""

import struct
import subprocess

from ..booted.network import Network
from ..cluster import Cluster
from ..processes import spawn

PAYLOAD = "((tcp[12] & 0xf0) >> 2)"
# A segment that begins with the length of a frame, and with the header of a CLOSE.
FILTER = f"dst port 445 and tcp[{PAYLOAD} + 4 : 4] = 0xfe534d42 and tcp[{PAYLOAD} + 16 : 2] = 0x0600"
FILE_HEADER_BYTES = 24
PACKET_HEADER = struct.Struct("IIII")
# From the beginning of the SMB2 header.
FILE_ID_OFFSET = 64 + 8


class CloseRequests:
    def __init__(self, cluster: Cluster) -> None:
        # The capture must be readable.
        cluster.administer(cluster.nodes[0], "cluster", "set", "--encryption", "marked-shares")
        self.capture = cluster.directory / "closes.pcap"
        options = ["-i", Network.LAN.bridge, "-Z", "root", "--immediate-mode", "-U", "-s", "256", "-w", self.capture]
        capture = spawn(cluster.exits, ["tcpdump", *options, FILTER], stderr=subprocess.PIPE)
        assert b"listening" in capture.stderr.readline()

    def open_ids_since(self, since: float) -> set[int]:
        data, offset, ids = self.capture.read_bytes(), FILE_HEADER_BYTES, set()
        while offset + PACKET_HEADER.size <= len(data):
            seconds, micros, length, _ = PACKET_HEADER.unpack_from(data, offset)
            offset += PACKET_HEADER.size + length
            packet = data[offset - length : offset]
            if len(packet) == length and seconds + micros / 1e6 >= since:
                ids.add(struct.unpack_from("<Q", packet, packet.index(b"\xfeSMB") + FILE_ID_OFFSET)[0])
        return ids
