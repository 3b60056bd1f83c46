"""Runs a program on a lab host that has a kernel of its own, which nsenter cannot enter.

    remote_command.py --listen ADDRESS       on that host
    remote_command.py ADDRESS PROGRAM...     anywhere in the lab's network

Standard input is forwarded. Output and exit status arrive when the program has ended. There is no authentication:
listen only in the lab's own network namespaces.
"""

import contextlib
import json
import os
import socket
import socketserver
import subprocess
import sys
import threading

PORT = 7022
CHUNK_SIZE = 65536
# Maps every byte to one character, so that JSON can carry any output.
BYTE_ENCODING = "latin-1"


class CommandHandler(socketserver.StreamRequestHandler):
    # Unbuffered: what follows the request line is the program's input.
    rbufsize = 0

    def handle(self) -> None:
        request = self.rfile.readline()
        if not request:
            return
        # Through `env`, a missing program is an exit status with a message.
        result = subprocess.run(["env", "--", *json.loads(request)], stdin=self.connection, capture_output=True)
        reply = {
            "status": result.returncode if result.returncode >= 0 else 128 - result.returncode,
            "stdout": result.stdout.decode(BYTE_ENCODING),
            "stderr": result.stderr.decode(BYTE_ENCODING),
        }
        self.wfile.write(json.dumps(reply).encode() + b"\n")
        # Closing with unread input would reset the connection, and discard the reply.
        with contextlib.suppress(ConnectionError):
            while self.connection.recv(CHUNK_SIZE):
                pass


def listen(address: str) -> None:
    with socketserver.ThreadingTCPServer((address, PORT), CommandHandler) as server:
        while True:
            server.handle_request()


def forward_input(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while chunk := os.read(sys.stdin.fileno(), CHUNK_SIZE):
            connection.sendall(chunk)
        connection.shutdown(socket.SHUT_WR)


def run_remotely(address: str, command: list[str]) -> int:
    with socket.create_connection((address, PORT)) as connection:
        connection.sendall(json.dumps(command).encode() + b"\n")
        threading.Thread(target=forward_input, args=(connection,), daemon=True).start()
        reply = json.loads(connection.makefile("rb").readline())
    sys.stdout.buffer.write(reply["stdout"].encode(BYTE_ENCODING))
    sys.stderr.buffer.write(reply["stderr"].encode(BYTE_ENCODING))
    return reply["status"]


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--listen", address]:
            listen(address)
        case [address, *command] if command:
            sys.exit(run_remotely(address, command))
        case _:
            sys.exit(__doc__)
