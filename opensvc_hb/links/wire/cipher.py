"""Which library encrypts? The OpenSSL that Python's `hashlib` has loaded, else the package `cryptography`.

Both give the same AES-256-GCM. `cryptography` costs 8 to 12 MiB of locked memory, so this module calls
OpenSSL's documented functions by `ctypes`. It checks every return value, and uses no library that fails the
standard's example. OpenSSL does all steps of the cipher itself, the comparison of tags included.

Source: EVP_EncryptInit(3), "AEAD Interface", the same in OpenSSL 1.1 and 3; RFC 5869 (HKDF).

Runs in: the links' threads; a cipher belongs to one of them.
"""

from __future__ import annotations

import ctypes
import functools
import hmac
import importlib
from typing import Any, Callable, Optional, Protocol

KEY_BYTES = 32
TAG_BYTES = 16
NONCE_BYTES = 12
_GET_TAG = 0x10  # EVP_CTRL_AEAD_GET_TAG of openssl/evp.h
_SET_TAG = 0x11  # EVP_CTRL_AEAD_SET_TAG

# Test case 16 of the GCM specification (McGrew and Viega, 2005).
_EXAMPLE_KEY = bytes.fromhex("feffe9928665731c6d6a8f9467308308" * 2)
_EXAMPLE_NONCE = bytes.fromhex("cafebabefacedbaddecaf888")
_EXAMPLE_AAD = bytes.fromhex("feedfacedeadbeeffeedfacedeadbeefabaddad2")
_EXAMPLE_INPUT = bytes.fromhex(
    "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72"
    "1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39"
)
_EXAMPLE_SEALED = bytes.fromhex(
    "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa"
    "8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662"
    "76fc6ece0f4e1768cddf8853bb2d551b"
)


class Cipher(Protocol):
    """AES-256-GCM with one key."""

    def seal(self, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
        """Return `plaintext` encrypted, followed by its tag; `aad` is authenticated but not included."""

    def open(self, nonce: bytes, ciphertext: bytes, aad: bytes) -> Optional[bytes]:
        """Return the decrypted data, None if it is not authentic."""


class CipherError(Exception):
    """The library refused to work: out of memory, or AES-GCM is forbidden on this machine."""


def derive_cipher(secret: bytes, hkdf_info: bytes) -> Cipher:
    """Return the cipher whose key is derived from a secret for one purpose, by HKDF-SHA256."""
    # Only the first 32 bytes of HKDF's output are needed: one HMAC to extract, and one to expand.
    hkdf_prk = hmac.digest(bytes(KEY_BYTES), secret, "sha256")
    return cipher_factory()(hmac.digest(hkdf_prk, hkdf_info + b"\x01", "sha256"))


@functools.lru_cache(maxsize=1)
def cipher_factory() -> Callable[[bytes], Cipher]:
    """Return the function that creates a cipher from a key on this machine."""
    try:
        libcrypto = load_openssl()
    except (ImportError, OSError, AttributeError, CipherError):
        return PycaCipher
    return functools.partial(OpenSslCipher, libcrypto)


def load_openssl() -> Any:
    """Load the OpenSSL library that hashlib uses, and test it with a known example."""
    # Raises ImportError, OSError or AttributeError if there is no such library, and CipherError if it fails
    # the test. Loading `_hashlib` finds the symbols of whichever libcrypto it is linked with. PyDLL keeps the
    # GIL during calls, because they take only microseconds, less than getting the GIL back would take.
    libcrypto = ctypes.PyDLL(importlib.import_module("_hashlib").__file__)
    void_p = ctypes.c_void_p
    c_int = ctypes.c_int
    c_int_pointer = ctypes.POINTER(c_int)
    for name, return_type, arg_types in (
        ("EVP_CIPHER_CTX_new", void_p, ()),
        ("EVP_CIPHER_CTX_free", None, (void_p,)),
        ("EVP_aes_256_gcm", void_p, ()),
        ("EVP_CipherInit_ex", c_int, (void_p, void_p, void_p, ctypes.c_char_p, ctypes.c_char_p, c_int)),
        ("EVP_CipherUpdate", c_int, (void_p, void_p, c_int_pointer, ctypes.c_char_p, c_int)),
        ("EVP_CipherFinal_ex", c_int, (void_p, void_p, c_int_pointer)),
        ("EVP_CIPHER_CTX_ctrl", c_int, (void_p, c_int, c_int, void_p)),
        ("ERR_clear_error", None, ()),
    ):
        c_function = getattr(libcrypto, name)
        c_function.restype = return_type
        c_function.argtypes = arg_types
    test_cipher = OpenSslCipher(libcrypto, _EXAMPLE_KEY)
    sealed = test_cipher.seal(_EXAMPLE_NONCE, _EXAMPLE_INPUT, _EXAMPLE_AAD)
    if sealed != _EXAMPLE_SEALED or test_cipher.open(_EXAMPLE_NONCE, sealed, _EXAMPLE_AAD) != _EXAMPLE_INPUT:
        raise CipherError("OpenSSL does not give the standard's example")
    return libcrypto


class OpenSslCipher:
    """AES-256-GCM by `load_openssl`, with one prepared context for encryption and one for decryption."""

    def __init__(self, libcrypto: Any, key: bytes) -> None:
        assert len(key) == KEY_BYTES, "a longer or shorter key is another cipher's"
        self._library = libcrypto
        self._key = key
        self._evp_contexts: dict[bool, int] = {}
        self._tag_buffer = ctypes.create_string_buffer(TAG_BYTES)
        self._output_length = ctypes.c_int()
        self._length = ctypes.byref(self._output_length)

    def __del__(self) -> None:
        for evp_context in self._evp_contexts.values():
            self._library.EVP_CIPHER_CTX_free(evp_context)

    def seal(self, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
        evp_context = self._init_context(nonce, aad, is_encrypting=True)
        ciphertext = self._encrypt_or_decrypt(evp_context, plaintext)
        self._check_rc(self._library.EVP_CipherFinal_ex(evp_context, self._tag_buffer, self._length))
        self._check_rc(self._library.EVP_CIPHER_CTX_ctrl(evp_context, _GET_TAG, TAG_BYTES, self._tag_buffer))
        return ciphertext + self._tag_buffer.raw

    def open(self, nonce: bytes, ciphertext: bytes, aad: bytes) -> Optional[bytes]:
        if len(ciphertext) < TAG_BYTES:
            return None
        evp_context = self._init_context(nonce, aad, is_encrypting=False)
        plaintext = self._encrypt_or_decrypt(evp_context, ciphertext[:-TAG_BYTES])
        self._tag_buffer.raw = ciphertext[-TAG_BYTES:]
        self._check_rc(self._library.EVP_CIPHER_CTX_ctrl(evp_context, _SET_TAG, TAG_BYTES, self._tag_buffer))
        if self._library.EVP_CipherFinal_ex(evp_context, self._tag_buffer, self._length) > 0:
            return plaintext
        self._library.ERR_clear_error()  # clear OpenSSL's error queue, which other code in this thread reads
        return None

    def _init_context(self, nonce: bytes, aad: bytes, is_encrypting: bool) -> int:
        """Return a context that is initialized with the nonce and the authenticated data."""
        assert len(nonce) == NONCE_BYTES, "the length that a context takes"
        evp_context = self._evp_contexts.get(is_encrypting) or self._make_context(is_encrypting)
        self._check_rc(self._library.EVP_CipherInit_ex(evp_context, None, None, None, nonce, is_encrypting))
        self._check_rc(self._library.EVP_CipherUpdate(evp_context, None, self._length, aad, len(aad)))
        return evp_context

    def _make_context(self, encrypt: bool) -> int:
        """Create a context for the key, so that the key is expanded only once."""
        evp_context = self._library.EVP_CIPHER_CTX_new()
        self._check_rc(evp_context or 0)
        try:
            aes = self._library.EVP_aes_256_gcm()
            self._check_rc(self._library.EVP_CipherInit_ex(evp_context, aes, None, self._key, None, encrypt))
        except CipherError:
            self._library.EVP_CIPHER_CTX_free(evp_context)
            raise
        self._evp_contexts[encrypt] = evp_context
        return int(evp_context)

    def _encrypt_or_decrypt(self, evp_context: int, in_buffer: bytes) -> bytes:
        """Encrypt or decrypt the data; decrypted data must not be used until its tag is verified."""
        outbuf = ctypes.create_string_buffer(len(in_buffer) + TAG_BYTES)
        status = self._library.EVP_CipherUpdate(evp_context, outbuf, self._length, in_buffer, len(in_buffer))
        self._check_rc(status)
        self._check_rc(self._output_length.value == len(in_buffer))
        return outbuf.raw[: len(in_buffer)]

    def _check_rc(self, return_code: int) -> None:
        """Raise CipherError if an OpenSSL function has failed."""
        if return_code <= 0:
            self._library.ERR_clear_error()
            raise CipherError("OpenSSL refuses AES-256-GCM")


class PycaCipher:
    """AES-256-GCM by the package `cryptography`."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher = AESGCM(key)

    def seal(self, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
        return self._cipher.encrypt(nonce, plaintext, aad)

    def open(self, nonce: bytes, ciphertext: bytes, aad: bytes) -> Optional[bytes]:
        from cryptography.exceptions import InvalidTag

        try:
            return self._cipher.decrypt(nonce, ciphertext, aad)
        except InvalidTag:
            return None
