"""The frames, with the examples of docs/reference/PROTOCOL.md."""

import unittest

from ticketing import _wire


class Frames(unittest.TestCase):
    def test_the_documented_examples_are_encoded_as_documented(self):
        frame = _wire.encode_acquire(5, 30, 0x1122334455667788, b"order-1")
        self.assertEqual(frame.hex(" "), "41 05 1e 11 22 33 44 55 66 77 88 6f 72 64 65 72 2d 31 0a")
        proof = _wire.proof(b"secret", b"aB3dEf_g")
        self.assertEqual(proof, b"WvDLEd0VIA9cVatiwxXYXRGMDSXw0ibHllLgAMBffdg\n")
        self.assertEqual(_wire.nonce(b"SHA-256 aB3dEf_g"), b"aB3dEf_g")
        self.assertIsNone(_wire.nonce(b"SHA-256 aB3dEf"))

    def test_a_frame_is_decoded_when_all_of_it_is_there(self):
        token, owner = 0x0A0A0A0A0A0A0A0A, 7
        frame = b"\n\nA" + token.to_bytes(8, "big") + owner.to_bytes(8, "big") + b"k\n"
        for end in range(len(frame)):
            self.assertIsNone(_wire.decode(bytearray(frame[:end]), 0)[0], end)
        reply, rest = _wire.decode(bytearray(frame + b"Lhost:1\n"), 0)
        self.assertEqual(reply, ("A", token, owner, b"k"))
        reply, rest = _wire.decode(bytearray(frame + b"Lhost:1\n"), rest)
        self.assertEqual(reply, ("L", 0, 0, b"host:1"))

    def test_what_is_no_frame_is_refused(self):
        for faulty in (b"Zebra\n", b"L" + b"x" * 192):
            with self.assertRaises(_wire.MalformedFrame):
                _wire.decode(bytearray(faulty), 0)
        longest = b"L" + b"x" * 191
        self.assertIsNone(_wire.decode(bytearray(longest), 0)[0])
        self.assertEqual(_wire.decode(bytearray(longest + b"\n"), 0)[1], 193)
