/** Renewals, withdrawals, polls, look-ups and commands: their frames, and what their answers mean. */

import { type Answer, type Command, type Holders, type PollLimits, Step } from "../backend.js";
import { type Backlog, failureText } from "./backlog.js";
import type { Query } from "./calls.js";
import { ForbiddenError, TicketingError, endedError, namedRefusal, refusalError, reworded } from "../errors.js";
import {
  type QueryReply,
  commandFrame,
  lookUpFrame,
  renewFrame,
  watchFrame,
  withAttributes,
  withdrawFrame,
} from "../connection/frames.js";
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
    renews: grant,
    patienceMs: (leaseMs - marginMs) / 3,
    frame: (owner) => renewFrame(lease, owner, token, claim.secret, key),
    replied(reply, since) {
      if (reply.op === "k") grant.extend(since, lease * 1000, reply.leaseMs);
      else grant.endAsLost("refused");
    },
    answer: (reply) => answer(reply instanceof TicketingError ? reply : undefined),
  };
}

export function withdrawal(claim: Claim, backlog: Backlog, logger: Logger | undefined): Query {
  const { key } = claim;
  return {
    key,
    op: "d",
    isRelease: true,
    frame: (owner) => withdrawFrame(owner, 0n, claim.secret, key),
    answer(reply) {
      claim.isWithdrawing = false;
      const error = errorOf(reply);
      if (!error) return;
      const continues = reply instanceof TicketingError && backlog.add(claim, 0n);
      logger?.warn(failureText(`withdrawing from ${JSON.stringify(key)}`, error, continues));
    },
  };
}

export function poll(key: string, version: bigint, limits: PollLimits, answer: Answer<Holders>): Query {
  const { waitSeconds, timeoutMs, contactMs } = limits;
  return {
    key,
    op: "h",
    waitMs: waitSeconds * 1000,
    failsOnDistrust: timeoutMs !== undefined,
    isReadOnly: true,
    ...(contactMs && { contact: { ms: contactMs, dueMs: version === 0n ? 0 : waitSeconds * 1000 } }),
    // Only an answer counts as contact with a new leader, and the long poll of a quiet key would bring none.
    frame: (owner, hasServed) => watchFrame(waitSeconds, owner, contactMs && !hasServed ? 0n : version, key),
    answer: (reply) => answer(errorOf(reply) ?? (reply as Holders)),
  };
}

/** The first step of a release by name. It answers with the token to release, or with nothing if there is none. */
export function lookUp(release: Command, logger: Logger | undefined, answer: Answer<bigint | undefined>): Query {
  const { key, name, token = 0n } = release;
  return {
    key,
    op: "S",
    isRelease: true,
    isReadOnly: true,
    frame: (owner) => lookUpFrame(owner, key, name),
    answer(reply) {
      if (reply instanceof TicketingError) return answer(reply);
      if (reply.op === "S") return answer(token === 0n || token === reply.token ? reply.token : undefined);
      const cause = reply.op === "b" ? reply.cause : undefined;
      if (cause === "held_by_name") {
        logger?.warn(
          `ticketing: ${JSON.stringify(name)} holds ${JSON.stringify(key)} under another identity, so this release ` +
            "did nothing: use that identity's token, or release it by force",
        );
      }
      answer(cause === "ended" || cause === "held_by_name" ? undefined : refusalError(cause));
    },
  };
}

/** The answer to a command, the time before it was sent, and whether an earlier try may have had effect. */
export type Executed<Op> = QueryReply & { readonly op: Op; readonly sentAt: ClockReading; readonly wasTried: boolean };

export function commandQuery<Op extends Query["op"]>(command: Command, op: Op, answer: Answer<Executed<Op>>): Query {
  const isReadOnly = command.attributes?.schedule !== undefined;
  let sentAt: ClockReading;
  return {
    key: command.key,
    op,
    isRelease: command.op === "x" || command.step === Step.Finish,
    mustNotBeLate: command.op === "x",
    isReadOnly,
    frame: (owner) => withAttributes(commandFrame(owner, command), command.attributes),
    replied(_, at) {
      sentAt = at;
    },
    answer(reply, wasTried = false) {
      if (reply instanceof TicketingError) {
        const isUnknown = wasTried && reply.definitive && !isReadOnly;
        return answer(isUnknown ? new TicketingError("indeterminate", reply.message) : reply);
      }
      if (reply.op !== "b") return answer({ ...reply, sentAt, wasTried } as Executed<Op>);
      const refused = namedRefusal(reply.attributes);
      if (refused) return answer(refused);
      if (reply.cause === "forbidden") return answer(forbiddenError(command));
      answer(reply.cause === "ended" ? endedError() : refusalError(reply.cause));
    },
  };
}

/** Returns an error that names all possible causes, because the server does not say which one applies. */
function forbiddenError({ limit, seconds = 0 }: Command): ForbiddenError {
  const error = new ForbiddenError();
  const causes = [error.message];
  if (limit !== undefined) causes.push("the lease may also outlast that hold, which counts from the name's grant");
  if (seconds > LEASE_SECONDS_MAX) causes.push(`more than ${LEASE_SECONDS_MAX} s needs the right "sticky"`);
  return reworded(error, causes.join("; "));
}

function errorOf(reply: QueryReply | TicketingError): TicketingError | undefined {
  if (reply instanceof TicketingError) return reply;
  return reply.op === "b" ? refusalError(reply.cause) : undefined;
}
