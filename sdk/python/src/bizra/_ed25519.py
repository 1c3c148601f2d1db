"""Ed25519, with the same verdicts as a region. See docs/design/reasons.md#signatures-follow-zip-215."""

from hashlib import sha512

from nacl.bindings import crypto_core_ed25519_add as add
from nacl.bindings import crypto_core_ed25519_sub as subtract
from nacl.exceptions import CryptoError
from nacl.signing import VerifyKey

_ORDER = 2**252 + 27742317777372353535851937790883648493
_NEUTRAL = b"\x01" + bytes(31)
_BASE = b"\x58" + b"\x66" * 31


def signed_by(key: str, message: bytes, signature: bytes, *, zip215: bool = False) -> bool:
    """Verifies a signature as Go's crypto/ed25519 does, or by the rules of ZIP-215, which apply to proofs."""
    try:
        VerifyKey(bytes.fromhex(key)).verify(message, signature)
    except (CryptoError, ValueError):
        # Both sets of rules accept points of small order, which libsodium refuses. No honest signer produces them.
        return len(signature) == 64 and _satisfies_equation(bytes.fromhex(key), message, signature, zip215)
    return True


def _satisfies_equation(key: bytes, message: bytes, signature: bytes, has_cofactor: bool) -> bool:
    """Checks R = sB - kA (RFC 8032, section 5.1.7), with or without multiplying both sides by 8."""
    r, s = signature[:32], int.from_bytes(signature[32:], "little")
    if s >= _ORDER:
        return False

    k = int.from_bytes(sha512(r + key + message).digest(), "little") % _ORDER
    try:
        expected = subtract(_multiply(s, _BASE), _multiply(k, key))
        return _multiply(8, subtract(expected, r)) == _NEUTRAL if has_cofactor else expected == r
    except CryptoError:  # a point is not on the curve
        return False


def _multiply(scalar: int, point: bytes) -> bytes:
    """Multiplies any point of the curve. libsodium's own function takes only those of prime order."""
    product = _NEUTRAL
    for bit in f"{scalar:b}":
        product = add(product, product)
        if bit == "1":
            product = add(product, point)
    return product
