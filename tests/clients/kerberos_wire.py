"""Kerberos tokens and SMB 3.0.2 messages byte by byte, for tests that record, change and repeat them."""

import ctypes
import hmac
import os
import socket
import struct
import time

from cryptography.hazmat.primitives.ciphers.aead import AESCCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.cmac import CMAC
from impacket.krb5 import crypto
from impacket.krb5.keytab import Keytab
from kerberos import FLAGS, REALM, SERVER, Context, _Buffer, _Oid

SUCCESS = 0
PENDING = 0x103
MORE_PROCESSING_REQUIRED = 0xC0000016
LOGON_FAILURE = 0xC000006D

NEGOTIATE, SESSION_SETUP, TREE_CONNECT, CREATE, READ, WRITE = 0, 1, 3, 5, 8, 9

KERBEROS_OID = bytes.fromhex("2a864886f712010202")
SPNEGO_OID = bytes.fromhex("2b0601050502")
NEGOEX_OID = bytes.fromhex("2b06010401823702021e")
AES256 = 18
# Flags in the checksum of an authenticator (RFC 4121 4.1.1.1, RFC 4757 7.1).
MUTUAL, INTEGRITY, DCE_STYLE = 0x2, 0x20, 0x1000


def der(tag, *parts):
    content = b"".join(parts)
    length = bytes([len(content)]) if len(content) < 128 else b"\x82" + struct.pack(">H", len(content))
    return bytes([tag]) + length + content


def sequence(fields):
    """A SEQUENCE of the fields that are not None, each tagged with its number."""
    return der(0x30, *(der(0xA0 + number, value) for number, value in fields.items() if value is not None))


def split(data):
    """The tag and the content of the first DER element, and what follows it."""
    digits = data[1] & 0x7F if data[1] & 0x80 else 0
    length = int.from_bytes(data[2 : 2 + digits], "big") if digits else data[1]
    return data[0], data[2 + digits : 2 + digits + length], data[2 + digits + length :]


def response_fields(token):
    """The fields of a NegTokenResp by number: 0 state, 1 mechanism, 2 token, 3 mechListMIC."""
    fields = {}
    rest = split(split(token)[1])[1]
    while rest:
        tag, content, rest = split(rest)
        fields[tag - 0xA0] = split(content)[1]
    return fields


def octets(data):
    return None if data is None else der(0x04, data)


def integer(value):
    return der(0x02, value.to_bytes(value.bit_length() // 8 + 1, "big"))


def mechanism_list(*mechanisms):
    return der(0x30, *(der(0x06, mechanism) for mechanism in mechanisms))


def neg_token_init(token, mechanisms=(KERBEROS_OID,), mic=None):
    fields = sequence({0: mechanism_list(*mechanisms), 2: octets(token), 3: octets(mic)})
    return der(0x60, der(0x06, SPNEGO_OID), der(0xA0, fields))


def neg_token_resp(token=None, mic=None):
    return der(0xA1, sequence({2: octets(token), 3: octets(mic)}))


class RawContext(Context):
    """The client's end of one logon with the system's Kerberos library, without SPNEGO."""

    def __init__(self, tickets, flags=FLAGS):
        super().__init__(ctypes.CDLL("libgssapi_krb5.so.2"), tickets, f"cifs/{SERVER}@{REALM}", None)
        self.flags = flags

    def step(self, answer=None):
        given = ctypes.byref(_Buffer.of(answer)) if answer else None
        mechanism = ctypes.byref(_Oid.of(KERBEROS_OID.hex()))
        token = _Buffer()
        context = (self.credentials, ctypes.byref(self.context), self.server, mechanism, ctypes.c_uint32(self.flags))
        self._call("gss_init_sec_context", *context, 0, None, given, None, ctypes.byref(token), None, None)
        return token.data()

    def sign(self, message):
        mic = _Buffer()
        self._call("gss_get_mic", self.context, 0, ctypes.byref(_Buffer.of(message)), ctypes.byref(mic))
        return mic.data()

    def verify(self, message, mic):
        buffers = [ctypes.byref(_Buffer.of(data)) for data in (message, mic)]
        self._call("gss_verify_mic", self.context, *buffers, None)


def authorization_data(kind, content=b"data"):
    return der(0x30, sequence({0: integer(kind), 1: octets(content)}))


def issue_token(keytab, flags=INTEGRITY, clock_offset=0, lifetime=3600, in_ticket=None, in_authenticator=None):
    """A token of the user `test` with a ticket that no KDC would issue, encrypted with the key in the keytab."""
    parts = (entry.main_part for entry in Keytab.loadFile(str(keytab)).entries)
    entry = next(part for part in parts if part["keyblock"]["keytype"] == AES256)
    session_key = os.urandom(32)

    def encrypted(key, usage, plain, version=None):
        cipher = crypto.encrypt(crypto.Key(AES256, key), usage, plain, os.urandom(16))
        return sequence({0: integer(AES256), 1: version, 2: octets(cipher)})

    def name(*components):
        return sequence({0: integer(1), 1: der(0x30, *(der(0x1B, part.encode()) for part in components))})

    def moment(offset):
        return der(0x18, time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + offset)).encode())

    realm = der(0x1B, REALM.encode())
    key = sequence({0: integer(AES256), 1: octets(session_key)})
    transited = sequence({0: integer(1), 1: octets(b"")})
    secret = {0: der(0x03, bytes(5)), 1: key, 2: realm, 3: name("test"), 4: transited}
    secret |= {5: moment(-7200), 7: moment(lifetime), 10: in_ticket}
    service_key = entry["keyblock"]["keyvalue"]["data"]
    sealed = encrypted(service_key, 2, der(0x63, sequence(secret)), integer(entry["vno8"]))
    ticket = der(0x61, sequence({0: integer(5), 1: realm, 2: name("cifs", SERVER), 3: sealed}))
    checksum = sequence({0: integer(0x8003), 1: octets(struct.pack("<I16xI", 16, flags))})
    authenticator = {0: integer(5), 1: realm, 2: name("test"), 3: checksum, 4: integer(0), 5: moment(clock_offset)}
    authenticator |= {7: integer(1), 8: in_authenticator}
    options = der(0x03, bytes([0, 0x20 if flags & MUTUAL else 0, 0, 0, 0]))
    sealed = encrypted(session_key, 11, der(0x62, sequence(authenticator)))
    request = der(0x6E, sequence({0: integer(5), 1: integer(14), 2: options, 3: ticket, 4: sealed}))
    return request if flags & DCE_STYLE else der(0x60, der(0x06, KERBEROS_OID), b"\x01\x00", request)


def derive(key, label, context):
    return hmac.digest(key[:16], b"\0\0\0\1" + label + b"\0\0" + context + b"\0\0\0\0\x80", "sha256")[:16]


def status_of(response):
    return struct.unpack_from("<I", response, 8)[0]


class Connection:
    """A connection that has negotiated SMB 3.0.2. `sent` has every frame since then."""

    def __init__(self, address, port):
        self.socket = socket.create_connection((address, port), 60)
        self.stream = self.socket.makefile("rb")
        self.message_id = self.session = self.tree = 0
        self.session_key = self.signing_key = None
        self.sent = []
        # The capabilities are multichannel and encryption.
        self.succeed(NEGOTIATE, struct.pack("<HHHHI16sQH", 36, 1, 1, 0, 0x48, os.urandom(16), 0, 0x302))
        self.sent.clear()

    def exchange(self, frame):
        """Sends a frame. Returns the final response, decrypted if the key is known, or None after a disconnect."""
        self.sent.append(frame)
        self.socket.sendall(struct.pack(">I", len(frame)) + frame)
        while length := self.stream.read(4):
            response = self.stream.read(int.from_bytes(length, "big"))
            if response[0] == 0xFD:
                if self.session_key is None:
                    return response
                cipher = AESCCM(derive(self.session_key, b"SMB2AESCCM", b"ServerOut"))
                response = cipher.decrypt(response[20:31], response[52:] + response[4:20], response[20:52])
            if status_of(response) != PENDING:
                return response
        return None

    def call(self, command, body, encrypt=False):
        signs = self.signing_key is not None and not encrypt
        fields = (64, 1, 0, command, 8, 8 * signs, 0, self.message_id, 0, self.tree, self.session)
        message = b"\xfeSMB" + struct.pack("<HHIHHIIQIIQ16x", *fields) + body
        self.message_id += 1
        if signs:
            signature = CMAC(AES(self.signing_key))
            signature.update(message)
            message = message[:48] + signature.finalize() + message[64:]
        if encrypt:
            header = struct.pack("<11s5xI2xHQ", os.urandom(11), len(message), 1, self.session)
            cipher = AESCCM(derive(self.session_key, b"SMB2AESCCM", b"ServerIn "))
            sealed = cipher.encrypt(header[:11], message, header)
            message = b"\xfdSMB" + sealed[-16:] + header + sealed[:-16]
        return self.exchange(message)

    def session_setup(self, token, previous=0, binding=False):
        """The status and the token of the response."""
        request = struct.pack("<HBBIIHHQ", 25, binding, 1, 0, 0, 88, len(token), previous) + token
        response = self.call(SESSION_SETUP, request)
        if response is None:
            raise ConnectionError("the server has closed the connection")
        status = status_of(response)
        if status not in (SUCCESS, MORE_PROCESSING_REQUIRED):
            return status, b""
        (self.session,) = struct.unpack_from("<Q", response, 40)
        offset, length = struct.unpack_from("<HH", response, 68)
        return status, response[offset : offset + length]

    def use_key(self, key):
        """Signs with the key of an authentication. A bound connection keeps encrypting with that of its session."""
        self.session_key = self.session_key or key
        self.signing_key = derive(key, b"SMB2AESCMAC", b"SmbSign")

    def succeed(self, command, body, encrypt=False):
        response = self.call(command, body, encrypt)
        if response is None:
            raise ConnectionError("the server has closed the connection")
        if status_of(response) != SUCCESS:
            raise AssertionError(f"command {command} fails with {status_of(response):#x}")
        return response

    def open(self, share, name):
        """Connects to the share, and opens or creates a file. Returns its FileId."""
        path = rf"\\{SERVER}\{share}".encode("utf-16-le")
        response = self.succeed(TREE_CONNECT, struct.pack("<HHHH", 9, 0, 72, len(path)) + path)
        (self.tree,) = struct.unpack_from("<I", response, 36)
        name = name.encode("utf-16-le")
        create = struct.pack("<HBBI16xIIIIIHHII", 57, 0, 0, 2, 0x12019F, 0x80, 7, 3, 0, 120, len(name), 0, 0)
        return self.succeed(CREATE, create + name)[128:144]

    def write(self, file_id, data):
        self.succeed(WRITE, struct.pack("<HHIQ16s16x", 49, 112, len(data), 0, file_id) + data, encrypt=True)

    def read(self, file_id):
        return self.succeed(READ, struct.pack("<HHIQ16s17x", 49, 0, 100, 0, file_id))[80:]
