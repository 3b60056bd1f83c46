"""The requests of macOS 14, 15 and 26 on a continuously available share, sent with smbprotocol."""

import struct
import time
import uuid

from holdclient import ALL_CAPABILITIES
from smbprotocol.connection import Capabilities, Connection, Dialects
from smbprotocol.create_contexts import SMB2CreateContextRequest
from smbprotocol.exceptions import SMBConnectionClosed
from smbprotocol.header import Commands
from smbprotocol.open import CreateDisposition, CreateOptions, ImpersonationLevel, Open
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect

VERSIONS = (14, 15, 26)
CAPABILITIES = ALL_CAPABILITIES | Capabilities.SMB2_GLOBAL_CAP_DFS | Capabilities.SMB2_GLOBAL_CAP_DIRECTORY_LEASING
READ_ATTRIBUTES = 0x80
READ_WRITE = 0x12019F
SHARE_ALL = 7
PERSISTENT = 2
UNIX_BASED = 4
NEGOTIATE_SECONDS = 60


class MacConnection(Connection):
    """Names the previous session in its logon, which smbprotocol does not."""

    previous_session = 0

    def send(self, message, *arguments, **options):
        if message.COMMAND == Commands.SMB2_SESSION_SETUP:
            message["previous_session_id"] = self.previous_session
        return super().send(message, *arguments, **options)


class Mac:
    def __init__(self, cluster, version):
        self.cluster, self.version = cluster, version
        self.guid = uuid.uuid4()
        self.connection = self.session = self.tree = None

    def connect(self, node):
        """Repeats NEGOTIATE until it succeeds. Everything after it has one try."""
        previous_session = self.session.session_id if self.session else 0
        self.negotiate(self.cluster.address(node), is_reconnect=bool(previous_session))
        if previous_session:
            self.connection.previous_session = previous_session
            # A program's request has taken a message id, and is sent later with another one.
            self.connection.sequence_window["low"] += 1
        self.session = Session(self.connection, self.cluster.user, self.cluster.password, require_encryption=False)
        self.session.connect()
        self.tree = TreeConnect(self.session, rf"\\{self.cluster.address(node)}\{self.cluster.share}")
        self.tree.connect(require_secure_negotiate=False)
        query = (b"AAPL", struct.pack("<IIQQ", 1, 0, 1, UNIX_BASED))
        self.create("", READ_ATTRIBUTES, options=CreateOptions.FILE_DIRECTORY_FILE, contexts=[query])[0].close()
        return self

    def negotiate(self, address, is_reconnect):
        deadline = time.monotonic() + NEGOTIATE_SECONDS
        while True:
            self.disconnect()
            self.connection = MacConnection(self.guid, address, self.cluster.port, require_signing=True)
            self.connection.client_capabilities = CAPABILITIES
            try:
                return self.connection.connect(Dialects.SMB_3_1_1 if is_reconnect else None, timeout=NEGOTIATE_SECONDS)
            # smbprotocol reports a refused connection as a ValueError.
            except (OSError, ValueError, SMBConnectionClosed):
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def disconnect(self):
        if self.connection and self.connection.transport:
            self.connection.disconnect(close=False)

    def create(
        self,
        name,
        access=READ_WRITE,
        share=SHARE_ALL,
        disposition=CreateDisposition.FILE_OPEN,
        options=CreateOptions.FILE_NON_DIRECTORY_FILE,
        contexts=(),
    ):
        """Returns the open, and the contexts of the response by their class."""
        packed = []
        for tag, data in contexts:
            packed.append(SMB2CreateContextRequest())
            packed[-1]["buffer_name"], packed[-1]["buffer_data"] = tag, data
        handle = Open(self.tree, name)
        responses = handle.create(ImpersonationLevel.Impersonation, access, 0x80, share, disposition, options, packed)
        return handle, {type(response).__name__: response for response in responses or []}


class MacFile:
    """A persistent open. No CREATE requests an oplock or has the replay flag."""

    def __init__(self, mac, name, share=SHARE_ALL):
        self.mac, self.name, self.share = mac, name, share
        self.guid = uuid.uuid4().bytes
        self.handle = None
        self.was_reclaimed = False

    def open(self):
        """Sends the same request each time, as a Mac does after a lost response."""
        self.send(self.durable_request(PERSISTENT), CreateDisposition.FILE_CREATE, PERSISTENT)
        return self

    def reclaim(self):
        if self.mac.version < 26 and not self.was_reclaimed:
            context = self.durable_request(0)
        else:
            context = (b"DH2C", self.handle.file_id + self.guid + struct.pack("<I", PERSISTENT))
        self.send(context, CreateDisposition.FILE_OPEN, 0)
        self.was_reclaimed = True

    def durable_request(self, flags):
        return b"DH2Q", struct.pack("<IIQ", 0, flags, 0) + self.guid

    def send(self, durable_context, disposition, expected_flags):
        contexts = [(b"MxAc", b""), durable_context]
        if self.mac.version >= 26:
            # The key of a file that the Mac has created changes after its CREATE.
            contexts.append((b"RqLs", uuid.uuid4().bytes + bytes(36)))
        handle, responses = self.mac.create(self.name, READ_WRITE, self.share, disposition, contexts=contexts)
        assert not self.handle or handle.file_id[:8] == self.handle.file_id[:8], f"{self.name}: another open"
        # With any other response, the Mac would not reclaim the open next time.
        flags = responses["SMB2CreateDurableHandleResponseV2"]["flags"].get_value()
        assert flags == expected_flags, f"{self.name}: {durable_context[0]} gets the flags {flags}"
        self.handle = handle


class CallUnderWay:
    """A WRITE whose response is lost. Before macOS 26, it is repeated with the FileId that it has begun with."""

    def __init__(self, file, data):
        self.file = file
        self.request, _ = file.handle.write(data, send=False)
        self.send()

    def send(self):
        mac = self.file.mac
        return mac.connection.send(self.request, mac.session.session_id, mac.tree.tree_connect_id)

    def repeat(self):
        if self.file.mac.version >= 26:
            self.request["file_id"] = self.file.handle.file_id
        self.file.mac.connection.receive(self.send())
