"""An agent's key, in the files of `bizra keygen`."""

import base64
import os
import textwrap
import time

from nacl.signing import SigningKey

from ._canonical import need

_PKCS8 = bytes.fromhex("302e020100300506032b657004220420")  # the seed follows
_ED25519 = b"\0\0\0\x0bssh-ed25519\0\0\0\x20"  # the public key follows
_OPENSSH = b"openssh-key-v1\0\0\0\0\4none\0\0\0\4none\0\0\0\0\0\0\0\1\0\0\0\x33" + _ED25519  # one key, without a passphrase


class Key:
    """An Ed25519 private key. `Key()` generates a new one. Give `public` to an operator to register it."""

    def __init__(self, seed: bytes | None = None) -> None:
        self._key = SigningKey.generate() if seed is None else SigningKey(seed)
        self.public = bytes(self._key.verify_key).hex()

    @classmethod
    def load(cls, path: str | os.PathLike[str]) -> Key:
        """Loads a key created by `bizra keygen`, `ssh-keygen` or `openssl genpkey`."""
        with open(path, "rb") as file:
            need(not os.fstat(file.fileno()).st_mode & 0o077, f"{path} is accessible by other users: run `chmod 600` on it")
            data = base64.b64decode(b"".join(file.read(8192).split(b"-----")[2:3]))
        if len(data) == 48 and data.startswith(_PKCS8):
            return cls(data[16:])
        key = cls(data[161:193].ljust(32))
        sound = data.startswith(_OPENSSH) and key.public == data[193:225].hex()
        need(sound, f"{path} is not an unencrypted Ed25519 private key: create one with `bizra keygen`")
        return key

    def save(self, path: str | os.PathLike[str]) -> None:
        """Saves the key to a new file that only its owner can read."""
        public = bytes.fromhex(self.public)
        secret = b"\0\0\0\x88keyskeys" + _ED25519 + public + b"\0\0\0\x40" + bytes(self._key) + public + b"\0\0\0\5bizra"
        text = textwrap.fill(base64.b64encode(_OPENSSH + public + secret).decode(), 64)
        with open(path, "x", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write("-----BEGIN {0}-----\n{1}\n-----END {0}-----\n".format("OPENSSH PRIVATE KEY", text))

    def sign(self, message: bytes) -> str:
        return self._key.sign(message).signature.hex()

    def token(self, origin: str, seconds: int = 300) -> str:
        """Returns a token that authenticates this key to the region `FEDERATION/REGION`."""
        expiry = int(time.time()) + seconds
        return f"{self.public}.{expiry}." + self.sign(f"bizra-reader-v1\n{origin}\n{expiry}\n".encode())
