/**
 * Builds the queries: the requests that are safe to repeat at the next leader. Each function returns a `Query` for the
 * dispatcher, which says how to encode the request and what its reply means.
 */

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

/** Renews a grant. A reply extends or ends the grant directly, so `answer` gets an error only if no reply came. */
export function renewal(grant: Grant, answer: Answer<undefined>): Query {
  const { claim, key, token, leaseMs, marginMs } = grant;
  const lease = grant.nextLeaseSeconds();
  return {
    key,
    op: "k",
    renews: grant,
    // The lock counts as lost `marginMs` before its lease ends. With a lease of 30 s and a margin of 10 s, the session
    // looks for another leader after a third of the other 20 s without a reply.
    patienceMs: (leaseMs - marginMs) / 3,
    frame: (owner) => renewFrame(lease, owner, token, claim.secret, key),
    // Even a reply that arrives after the query has timed out is applied. A refusal means that the lock is lost.
    replied(reply, since) {
      if (reply.op === "k") grant.extend(since, lease * 1000, reply.leaseMs);
      else grant.endAsLost("refused");
    },
    answer: (reply) => answer(reply instanceof TicketingError ? reply : undefined),
  };
}

/** Ends whatever a claim holds or waits for. No caller waits for this, so a failure is logged. */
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
      // Only a withdrawal without a reply goes to the backlog, which may keep trying it. A refusal is final.
      const continues = reply instanceof TicketingError && backlog.add(claim, 0n);
      logger?.warn(failureText(`withdrawing from ${JSON.stringify(key)}`, error, continues));
    },
  };
}

/**
 * Asks for the holders of a key. The server replies once their version differs from `version`, or after the wait. No
 * state has version 0, so a poll with that version gets its reply at once.
 */
export function poll(key: string, version: bigint, limits: PollLimits, answer: Answer<Holders>): Query {
  const { waitSeconds, timeoutMs, contactMs } = limits;
  return {
    key,
    op: "h",
    waitMs: waitSeconds * 1000,
    // A single call such as `holders` reports refused credentials at once. A watch waits for new ones.
    failsOnDistrust: timeoutMs !== undefined,
    isReadOnly: true,
    // With `contactMs`, the poll fails after that time without a leader, or if its reply is that late.
    ...(contactMs && { contact: { ms: contactMs, dueMs: version === 0n ? 0 : waitSeconds * 1000 } }),
    // Only a reply shows that a new leader serves, and for a key that does not change, it comes only after the whole
    // wait. So until the node has replied as the leader (`hasServed`), such a poll asks for an immediate reply.
    frame: (owner, hasServed) => watchFrame(waitSeconds, owner, contactMs && !hasServed ? 0n : version, key),
    answer: (reply) => answer(errorOf(reply) ?? (reply as Holders)),
  };
}

/** The first step of a release by name. `answer` gets the token to release, or `undefined` if there is none. */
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
      // The name holds the key. If the caller gave a token, only that grant may be released.
      if (reply.op === "S") return answer(token === 0n || token === reply.token ? reply.token : undefined);
      const cause = reply.op === "b" ? reply.cause : undefined;
      if (cause === "held_by_name") {
        logger?.warn(
          `ticketing: ${JSON.stringify(name)} holds ${JSON.stringify(key)} under another identity, so this release ` +
            "did nothing: use that identity's token, or release it by force",
        );
      }
      // Both causes mean that the name holds nothing under this identity, so there is nothing to release.
      answer(cause === "ended" || cause === "held_by_name" ? undefined : refusalError(cause));
    },
  };
}

/** The reply to a command, the time before it was sent, and whether an earlier try may have taken effect. */
export type Executed<Op> = QueryReply & { readonly op: Op; readonly sentAt: ClockReading; readonly wasTried: boolean };

/** Takes a step of a sticky lock or a run, whose reply has the op `op`. A refusal becomes an error. */
export function commandQuery<Op extends Query["op"]>(command: Command, op: Op, answer: Answer<Executed<Op>>): Query {
  // A step with a schedule only asks the server for the id of the run, and changes nothing.
  const isReadOnly = command.attributes?.schedule !== undefined;
  let sentAt: ClockReading;
  return {
    key: command.key,
    op,
    // "x" is a release by name. A finish releases its job's key too.
    isRelease: command.op === "x" || command.step === Step.Finish,
    // A release by name that arrived after its call has failed could end a grant that is in use again.
    mustNotBeLate: command.op === "x",
    isReadOnly,
    frame: (owner) => withAttributes(commandFrame(owner, command), command.attributes),
    replied(_, at) {
      sentAt = at;
    },
    answer(reply, wasTried = false) {
      if (reply instanceof TicketingError) {
        // An error such as "no leader" claims that nothing happened, which is untrue if an earlier try got through.
        const isUnknown = wasTried && reply.definitive && !isReadOnly;
        return answer(isUnknown ? new TicketingError("indeterminate", reply.message) : reply);
      }
      if (reply.op !== "b") return answer({ ...reply, sentAt, wasTried } as Executed<Op>);
      // The rest handles a refusal. A cause in its attributes replaces the one in its header.
      const refused = namedRefusal(reply.attributes);
      if (refused) return answer(refused);
      if (reply.cause === "forbidden") return answer(forbiddenError(command));
      answer(reply.cause === "ended" ? endedError() : refusalError(reply.cause));
    },
  };
}

/** Returns an error that names all possible causes, because the server does not report which one applies. */
function forbiddenError({ limit, seconds = 0 }: Command): ForbiddenError {
  const error = new ForbiddenError();
  const causes = [error.message];
  if (limit !== undefined) causes.push("the lease may also outlast that hold, which counts from the name's grant");
  if (seconds > LEASE_SECONDS_MAX) causes.push(`more than ${LEASE_SECONDS_MAX} s needs the right "sticky"`);
  return reworded(error, causes.join("; "));
}

/** Returns the error for a missing reply or a refusal, and `undefined` for a success. */
function errorOf(reply: QueryReply | TicketingError): TicketingError | undefined {
  if (reply instanceof TicketingError) return reply;
  return reply.op === "b" ? refusalError(reply.cause) : undefined;
}
