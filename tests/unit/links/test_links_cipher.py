"""The cipher of the beats gives the standards' own examples."""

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


def test_cipher_matches_standard_test_vector():
    """The GCM specification (McGrew and Viega, 2005), test case 16: AES-256 with associated data."""
    sealed = SEALED[:60] + bytes.fromhex("76fc6ece0f4e1768cddf8853bb2d551b")
    assert Cipher(KEY).seal(NONCE, PLAIN[:60], CLEAR) == sealed
    assert Cipher(KEY).open(NONCE, sealed, CLEAR) == PLAIN[:60]
    assert Cipher(KEY).open(NONCE, sealed, CLEAR[1:]) is None


def test_key_derivation_matches_rfc_5869():
    key = "8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d"
    derived = derive_cipher(bytes.fromhex("0b" * 22), b"")
    assert derived.seal(NONCE, PLAIN, CLEAR) == Cipher(bytes.fromhex(key)).seal(NONCE, PLAIN, CLEAR)
