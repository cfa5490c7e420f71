"""The cipher of the beats gives the standards' own examples."""

import pytest

from opensvc_hb.links.wire.cipher import Cipher, derive_cipher

KEY = bytes.fromhex("feffe9928665731c6d6a8f9467308308" * 2)
NONCE = bytes.fromhex("cafebabefacedbaddecaf888")
CLEAR = bytes.fromhex("feedfacedeadbeeffeedfacedeadbeefabaddad2")
PLAIN = bytes.fromhex(
    "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72"
    "1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b391aafd255"
)
SEALED = bytes.fromhex(
    "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa"
    "8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662898015ad"
)
# The GCM specification (McGrew and Viega, 2005), test cases 13 to 16: AES-256 with a nonce of 96 bits.
EXAMPLES = {
    "13": (bytes(32), bytes(12), b"", b"", "530f8afbc74536b9a963b4f1c4cb738b"),
    "14": (
        *(bytes(32), bytes(12), bytes(16), b""),
        "cea7403d4d606b6e074ec5d3baf39d18d0d1c8a799996bf0265b98b5d48ab919",
    ),
    "15": (KEY, NONCE, PLAIN, b"", SEALED.hex() + "b094dac5d93471bdec1a502270e3cc6c"),
    "16": (KEY, NONCE, PLAIN[:60], CLEAR, SEALED[:60].hex() + "76fc6ece0f4e1768cddf8853bb2d551b"),
}


@pytest.mark.parametrize("example", EXAMPLES.values(), ids=EXAMPLES)
def test_cipher_matches_standard_test_vectors(example):
    key, nonce, plain, clear, sealed = example
    made = Cipher(key)
    for _ in range(2):
        assert made.seal(nonce, plain, clear).hex() == sealed
        assert made.open(nonce, bytes.fromhex(sealed), clear) == plain


def test_key_derivation_matches_rfc_5869():
    key = "8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d"
    derived = derive_cipher(bytes.fromhex("0b" * 22), b"")
    assert derived.seal(NONCE, PLAIN, CLEAR) == Cipher(bytes.fromhex(key)).seal(NONCE, PLAIN, CLEAR)


def test_tampered_message_is_rejected_and_next_valid_one_decrypts():
    made = Cipher(KEY)
    sealed = made.seal(NONCE, PLAIN, CLEAR)
    changed = [sealed[:place] + bytes([sealed[place] ^ 1]) + sealed[place + 1 :] for place in (0, 40, 64, 79)]
    for wrong in (*changed, sealed[:-1], sealed[1:], sealed + b"\0", sealed[:15], b""):
        assert made.open(NONCE, wrong, CLEAR) is None
        assert made.open(NONCE, sealed, CLEAR) == PLAIN
    assert made.open(NONCE, sealed, CLEAR[1:]) is None
    assert made.open(bytes(12), sealed, CLEAR) is None
    assert Cipher(bytes(32)).open(NONCE, sealed, CLEAR) is None
