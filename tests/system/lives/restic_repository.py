"""Writes an empty repository of restic whose keys are cheap to open, as restic's design document describes it.

With the keys of `restic init`, each call of restic spends half a second on scrypt, and a life has about fifty.
"""

import base64
import hashlib
import json
import os
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

# Any irreducible polynomial of degree 53 would do.
CHUNKER_POLYNOMIAL = "25b468838dcb75"


def seal(key: bytes, content: dict) -> bytes:
    """AES-256-CTR and Poly1305-AES. The key has 64 bytes."""
    nonce = os.urandom(16)
    encrypted = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(json.dumps(content).encode())
    pad = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    return nonce + encrypted + Poly1305.generate_tag(key[48:] + pad, encrypted)


def as_text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def create_repository(path: Path, passwords: list[str]) -> None:
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (path / name).mkdir(0o700, parents=True)
    master = os.urandom(64)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": CHUNKER_POLYNOMIAL}
    (path / "config").write_bytes(seal(master, config))
    content = {"encrypt": as_text(master[:32]), "mac": {"k": as_text(master[32:48]), "r": as_text(master[48:])}}
    for password in passwords:
        salt = os.urandom(64)
        sealed = seal(hashlib.scrypt(password.encode(), salt=salt, n=2, r=1, p=1), content)
        key = json.dumps({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": as_text(salt), "data": as_text(sealed)})
        (path / "keys" / hashlib.sha256(key.encode()).hexdigest()).write_text(key)
