/** The bytes of the protocol, against the examples in its description. */

import assert from "node:assert/strict";
import test from "node:test";

import {
  MalformedFrame,
  ReplyDecoder,
  type WireReply,
  claimedFrame,
  commandFrame,
  keyFault,
  lookUpFrame,
  releaseFrame,
  renewFrame,
  watchFrame,
  withdrawFrame,
} from "../src/connection/frames.js";
import { proof, readChallenge } from "../src/connection/handshake.js";
import { acquireFrame } from "../src/level1.js";
import { frame, requestOf } from "./cluster.js";

function decode(...pieces: Buffer[]): WireReply[] {
  const decoder = new ReplyDecoder();
  return pieces.flatMap((piece) => [...decoder.decode(piece)]);
}

test("requests have the bytes that the protocol says", () => {
  const acquire = acquireFrame(5, 30, 0x1122334455667788n, "order-1");
  assert.equal(acquire.toString("hex"), "41051e11223344556677886f726465722d310a");
  assert.equal(releaseFrame(10n, "ä").toString("hex"), "52000000000000000ac3a40a");
});

test("claims and watches have the bytes that the protocol says", () => {
  const claim = "0102030405060708090a0b0c0d0e0f10";
  const hex = (text: string) => Buffer.from(text.replaceAll(" ", ""), "hex");
  assert.deepEqual(
    [
      claimedFrame(5, 10n, hex(claim), 2, { ...requestOf("job", 0), limit: 1024, label: "a b" }),
      renewFrame(30, 10n, 7n, hex(claim), "job"),
      withdrawFrame(10n, 0n, hex(claim), "job"),
      watchFrame(30, 10n, 0n, "job"),
    ],
    [
      `61 05 1e 000000000000000a 0400 ${claim} 00000002 6a6f6220612062 0a`,
      `72 1e 000000000000000a 0000000000000007 ${claim} 6a6f62 0a`,
      `77 000000000000000a 0000000000000000 ${claim} 6a6f62 0a`,
      "6f 1e 000000000000000a 0000000000000000 6a6f62 0a",
    ].map(hex),
  );
  const list = hex(
    "68 000000000000000a 0000000000000033 0002 6a6f62 0a  65 0000000000000007 612062 0a  65 0000000000000008 0a",
  );
  const holders = [{ token: 7n, label: "a b" }, { token: 8n, label: "" }];
  assert.deepEqual(decode(...[...list].map((byte) => Buffer.from([byte]))), [
    { op: "h", owner: 10n, version: 0x33n, key: "job", holders },
  ]);
});

test("an acquire by name and a look-up have the bytes that the protocol says", () => {
  assert.deepEqual(
    [commandFrame(10n, { op: "s", key: "job", name: "h1", seconds: 7200, limit: 2 }), lookUpFrame(10n, "job", "h1")],
    [
      "73 00001c20 000000000000000a ffffffffffffffff 00000000000000000000000000000002 6a6f62 20 6831 0a",
      "73 00000001 000000000000000a ffffffffffffffff ffffffffffffffffffffffffffffffff 6a6f62 20 6831 0a",
    ].map((text) => Buffer.from(text.replaceAll(" ", ""), "hex")),
  );
});

test("a header may hold newlines, frames come in pieces, and keep-alives are skipped", () => {
  const bytes = Buffer.concat([
    Buffer.from("\n\n"),
    frame("A", [0x0a0a0a0a0a0a0a0an, 10n], "k"),
    Buffer.from("\n"),
    frame("N", [10n], "k"),
    frame("L", [], "host:5225"),
  ]);
  const expected: WireReply[] = [
    { op: "A", token: 0x0a0a0a0a0a0a0a0an, owner: 10n, key: "k" },
    { op: "N", token: 10n, key: "k" },
    { op: "L", address: "host:5225" },
  ];
  assert.deepEqual(decode(bytes), expected);
  assert.deepEqual(decode(...[...bytes].map((byte) => Buffer.from([byte]))), expected);
});

test("attributes belong to the next frame", () => {
  const bytes = [...Buffer.from("+message a b\n+new\nLa:1\nLb:1\n")].map((byte) => Buffer.from([byte]));
  const attributes = { message: "a b", new: "" };
  assert.deepEqual(decode(...bytes), [{ op: "L", address: "a:1", attributes }, { op: "L", address: "b:1" }]);
});

test("malformed frames are refused", () => {
  for (const bytes of [
    Buffer.from("x"),
    Buffer.from("+a\n\n"),
    Buffer.from("+a\n".repeat(342)),
    frame("A", [0n, 1n], "k"),
    frame("T", [1n], ""),
    frame("T", [1n], "a b"),
    frame("T", [1n], "k".repeat(129)),
    Buffer.concat([frame("T", [1n], "").subarray(0, 9), Buffer.from([0xff, 0x0a])]),
    frame("L", [], ""),
    frame("L", [], "h".repeat(192)),
    Buffer.from(`L${"h".repeat(192)}`),
    frame("E", [], ""),
    frame("H", ["00"], ""),
    frame("b", [1n, "0b"], "k"),
    frame("e", [1n], ""),
    frame("h", [1n, 1n, "0401"], "k"),
    Buffer.concat([frame("h", [1n, 1n, "0001"], "k"), frame("L", [], "h:1")]),
    frame("E", [], "ä"),
  ]) {
    assert.throws(() => decode(bytes), MalformedFrame);
  }
  assert.equal(decode(frame("L", [], "h".repeat(191))).length, 1);
});

test("keys are checked before they are sent", () => {
  for (const key of ["k", "ä".repeat(64), "\t"]) assert.equal(keyFault(key), undefined);
  for (const key of ["", "a b", "a\n", "a\r", "ä".repeat(65), "\ud800"]) assert(keyFault(key));
});

test("the proof of the auth token is that of the protocol's example", () => {
  assert.equal(proof("secret", "aB3dEf_g"), "WvDLEd0VIA9cVatiwxXYXRGMDSXw0ibHllLgAMBffdg\n");
});

test("a challenge is told from an error and from anything else", () => {
  const read = (text: string) => readChallenge(Buffer.from(text));
  assert.equal(read("SHA-256 aB3dEf_g"), undefined);
  assert.deepEqual(read("SHA-256 aB3dEf_g\n"), { nonce: "aB3dEf_g" });
  for (const [text, kind] of [
    ["Enot_active\n", "lost"],
    ["SHA-256 aB3dEf_g\nEnot_active\n", "lost"],
    ["SHA-256 aB3dEf_g\nL", "protocol"],
    ["SHA-256 aB3\n", "protocol"],
    ["HTTP/1.1 400 Bad Request\r\n", "protocol"],
    ["x".repeat(257), "protocol"],
  ] as const) {
    const challenge = read(text);
    assert(challenge && "failure" in challenge, text);
    assert.equal(challenge.failure.kind, kind, text);
  }
});
