"""The frames, with the examples of docs/reference/PROTOCOL.md."""

import unittest

from ticketing import _level1
from ticketing._connection import wire as _wire


class Frames(unittest.TestCase):
    def test_the_documented_examples_are_encoded_as_documented(self):
        frame = _level1.encode_acquire(5, 30, 0x1122334455667788, b"order-1")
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
        self.assertEqual(reply, _wire.Reply("A", (token, owner), b"k", (), {}))
        reply, rest = _wire.decode(bytearray(frame + b"Lhost:1\n"), rest)
        self.assertEqual(reply, _wire.Reply("L", (), b"host:1", (), {}))

    def test_attributes_belong_to_the_next_frame(self):
        frames = bytearray(b"+message a b\n+new\nLhost:1\n")
        for end in range(len(frames)):
            self.assertEqual(_wire.decode(frames[:end], 0), (None, 0))
        self.assertEqual(_wire.decode(frames, 0)[0].attributes, {"message": "a b", "new": ""})

    def test_what_is_no_frame_is_refused(self):
        for faulty in (b"Zebra\n", b"L" + b"x" * 192, b"+a\n\n", b"+a\n" * 342):
            with self.assertRaises(_wire.MalformedFrame):
                _wire.decode(bytearray(faulty), 0)
        longest = b"L" + b"x" * 191
        self.assertIsNone(_wire.decode(bytearray(longest), 0)[0])
        self.assertEqual(_wire.decode(bytearray(longest + b"\n"), 0)[1], 193)

    def test_the_requests_of_level_2_are_encoded_as_documented(self):
        claim = bytes(range(1, 17))
        for frame, documented in (
            (_wire.encode_release(0, _wire.HELLO_KEY), "52 0000000000000000 006c6576656c32 0a"),
            (
                _wire.encode_claimed(5, 30, 10, 1024, claim, 2, b"job", b"a b"),
                f"61 05 1e 000000000000000a 0400 {claim.hex()} 00000002 6a6f6220612062 0a",
            ),
            (
                _wire.encode_renew(30, 10, 7, claim, b"job"),
                f"72 1e 000000000000000a 0000000000000007 {claim.hex()} 6a6f62 0a",
            ),
            (
                _wire.encode_withdraw(10, 0, claim, b"job"),
                f"77 000000000000000a 0000000000000000 {claim.hex()} 6a6f62 0a",
            ),
            (_wire.encode_watch(30, 10, 0, b"job"), "6f 1e 000000000000000a 0000000000000000 6a6f62 0a"),
        ):
            self.assertEqual(frame, bytes.fromhex(documented))

    def test_the_requests_by_name_are_encoded_as_documented(self):
        for command, documented in (
            (_wire.Command("s", b"job", b"h1", 7200).as_acquire(2), f"00001c20 {10:016x} {'ff' * 8} {2:032x}"),
            (_wire.look_up(b"job", b"h1"), f"00000001 {10:016x} {'ff' * 24}"),
        ):
            self.assertEqual(command.encode(10), bytes.fromhex(f"73 {documented} 6a6f62 20 6831 0a"))

    def test_a_list_of_holders_is_decoded_when_all_of_it_is_there(self):
        head = bytearray.fromhex("68 000000000000000a 0000000000000033 0002 6a6f62 0a")
        frames = head + bytes.fromhex("65 0000000000000007 612062 0a  65 0000000000000008 0a")
        for end in range(len(frames)):
            self.assertEqual(_wire.decode(frames[:end], 0), (None, 0))
        reply = _wire.Reply("h", (10, 0x33, 2), b"job", ((7, "a b"), (8, "")), {})
        self.assertEqual(_wire.decode(frames, 0), (reply, len(frames)))
        for faulty in (head + b"Lhost:1\n", frames[len(head) :], b"b" + bytes(8) + b"\x0bjob\n", b"H\0\n"):
            with self.assertRaises(_wire.MalformedFrame):
                _wire.decode(bytearray(faulty), 0)
