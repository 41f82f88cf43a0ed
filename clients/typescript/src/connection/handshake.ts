/** The handshake: the server sends a nonce, and the client proves with it that it has the auth token. */

import { createHash } from "node:crypto";

import type { DisconnectReason } from "../errors.js";

/** The longest line of the handshake in bytes, without its newline. */
const LINE_BYTES_MAX = 256;

const NO_CHALLENGE = { failure: { kind: "protocol", detail: "no challenge came" } } as const;

/** The result of reading what a server sends before it gets a proof. */
export type Challenge =
  | { readonly nonce: string }
  | { readonly failure: DisconnectReason }
  /** More bytes are needed. */
  | undefined;

/** Parses the bytes received so far: the challenge, or an error that the server sends instead of it or after it. */
export function readChallenge(bytes: Buffer): Challenge {
  const end = bytes.indexOf("\n");
  if (end < 0) return bytes.length > LINE_BYTES_MAX ? NO_CHALLENGE : undefined;
  const line = bytes.toString("latin1", 0, end);
  const rest = bytes.toString("latin1", end + 1);
  const nonce = /^SHA-256 ([A-Za-z0-9_-]{8})$/.exec(line)?.[1];
  if (nonce !== undefined && rest === "") return { nonce };
  // A server that is shutting down sends its error without waiting for the proof.
  const reason = /^E([ -~]+)\n?$/.exec(nonce === undefined ? line : rest)?.[1];
  return reason === undefined ? NO_CHALLENGE : { failure: { kind: "lost", detail: reason } };
}

/** Returns the line that answers the challenge: the SHA-256 of the auth token followed by the nonce. */
export function proof(authToken: string | Uint8Array, nonce: string): string {
  return `${createHash("sha256").update(authToken).update(nonce).digest("base64url")}\n`;
}
