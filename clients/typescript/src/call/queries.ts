/** Renewals, withdrawals and polls: their frames, and what their answers mean. */

import type { Answer, Holders, PollLimits } from "../backend.js";
import type { Query } from "./calls.js";
import { TicketingError, refusalError } from "../errors.js";
import { type QueryReply, renewFrame, watchFrame, withdrawFrame } from "../connection/frames.js";
import type { Claim } from "./claim.js";
import type { Grant } from "../lease/grant.js";
import type { Logger } from "../api/settings.js";

export function renewal(grant: Grant, answer: Answer<undefined>): Query {
  const { claim, key, token, leaseMs, marginMs } = grant;
  const lease = grant.nextLeaseSeconds();
  return {
    key,
    op: "k",
    isLasting: true,
    patienceMs: (leaseMs - marginMs) / 3,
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
    isLasting: true,
    frame: (owner) => withdrawFrame(owner, 0n, claim.secret, key),
    answer(reply) {
      claim.isWithdrawing = false;
      const error = errorOf(reply);
      if (!error) return;
      const withdrawing = `withdrawing from ${JSON.stringify(key)}`;
      logger?.warn(`ticketing: ${withdrawing} failed; its lease will end it: ${error.message}`);
    },
  };
}

export function poll(key: string, version: bigint, limits: PollLimits, answer: Answer<Holders>): Query {
  const { waitSeconds, timeoutMs, contactMs } = limits;
  return {
    key,
    op: "h",
    waitMs: waitSeconds * 1000,
    isLasting: timeoutMs === undefined,
    ...(contactMs && { contact: { ms: contactMs, dueMs: version === 0n ? 0 : waitSeconds * 1000 } }),
    frame: (owner) => watchFrame(waitSeconds, owner, version, key),
    answer: (reply) => answer(errorOf(reply) ?? (reply as Holders)),
  };
}

function errorOf(reply: QueryReply | TicketingError): TicketingError | undefined {
  if (reply instanceof TicketingError) return reply;
  return reply.op === "b" ? refusalError(reply.cause) : undefined;
}
