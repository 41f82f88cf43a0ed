/** Renewals, withdrawals, polls and commands: their frames, and what their answers mean. */

import type { Answer, Command, Holders, PollLimits } from "../backend.js";
import type { Query } from "./calls.js";
import { ForbiddenError, TicketingError, endedError, refusalError } from "../errors.js";
import { type QueryReply, commandFrame, renewFrame, watchFrame, withdrawFrame } from "../connection/frames.js";
import type { Claim } from "./claim.js";
import type { Grant } from "../lease/grant.js";
import type { ClockReading } from "../lease/time.js";
import { LEASE_SECONDS_MAX } from "../api/options.js";
import type { Logger } from "../logger.js";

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

/** The answer to a command, the time before it was sent, and whether an earlier try may have had effect. */
export type Executed<Op> = QueryReply & { readonly op: Op; readonly sentAt: ClockReading; readonly wasTried: boolean };

export function execution<Op extends Query["op"]>(command: Command, op: Op, answer: Answer<Executed<Op>>): Query {
  let sentAt: ClockReading;
  return {
    key: command.key,
    op,
    level: 3,
    isLasting: true,
    frame: (owner) => commandFrame(owner, command),
    replied(_, at) {
      sentAt = at;
    },
    answer(reply, wasTried = false) {
      if (reply instanceof TicketingError) {
        return answer(wasTried && reply.definitive ? new TicketingError("indeterminate", reply.message) : reply);
      }
      if (reply.op !== "b") return answer({ ...reply, sentAt, wasTried } as Executed<Op>);
      const error = reply.cause === "ended" ? endedError() : refusalError(reply.cause);
      if (error instanceof ForbiddenError && (command.seconds ?? 0) > LEASE_SECONDS_MAX) {
        error.message += `; more than ${LEASE_SECONDS_MAX} s needs the right "sticky"`;
      }
      answer(error);
    },
  };
}

function errorOf(reply: QueryReply | TicketingError): TicketingError | undefined {
  if (reply instanceof TicketingError) return reply;
  return reply.op === "b" ? refusalError(reply.cause) : undefined;
}
