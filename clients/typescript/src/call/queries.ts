/** Renewals, withdrawals and polls: their frames, and what their answers mean. */

import type { Answer, Holders } from "../backend.js";
import type { Query } from "./calls.js";
import { TicketingError, refusalError } from "../errors.js";
import { type QueryReply, renewFrame, watchFrame, withdrawFrame } from "../connection/frames.js";
import type { Claim, Grant } from "../lease/grant.js";
import type { Logger } from "../api/settings.js";

export function renewal(grant: Grant, claim: Claim, answer: Answer<undefined>): Query {
  const { key, token, leaseMs } = grant;
  const lease = grant.nextLeaseSeconds();
  return {
    key,
    op: "k",
    patienceMs: leaseMs / 3,
    frame: (owner) => renewFrame(lease, owner, token, claim.secret, key),
    replied(reply, since) {
      if (reply.op === "k") grant.extend(since, lease * 1000, reply.leaseMs);
      else grant.end("refused");
    },
    answer: (reply) => answer(reply instanceof TicketingError ? reply : undefined),
  };
}

export function withdrawal(claim: Claim, logger: Logger | undefined): Query {
  const { key } = claim;
  return {
    key,
    op: "d",
    frame: (owner) => withdrawFrame(owner, claim.secret, key),
    answer(reply) {
      claim.isWithdrawing = false;
      const error = errorOf(reply);
      if (!error) return;
      const withdrawing = `withdrawing from ${JSON.stringify(key)}`;
      logger?.warn(`ticketing: ${withdrawing} failed; its lease will end it: ${error.message}`);
    },
  };
}

export function poll(key: string, version: bigint, waitSeconds: number, answer: Answer<Holders>): Query {
  return {
    key,
    op: "h",
    waitMs: waitSeconds * 1000,
    frame: (owner) => watchFrame(waitSeconds, owner, version, key),
    answer: (reply) => answer(errorOf(reply) ?? (reply as Holders)),
  };
}

function errorOf(reply: QueryReply | TicketingError): TicketingError | undefined {
  if (reply instanceof TicketingError) return reply;
  return reply.op === "b" ? refusalError(reply.cause) : undefined;
}
