/** The reasons why a call did not do what was asked, told apart by what a caller does about them. */

const MEANINGS = {
  /**
   * The wait is over and the lock was not acquired, because others held it. A server that leads said
   * so, or had the request in its queue. In `once`, also: the call waited longer than a record lasts.
   */
  timeout: { definitive: true, message: "the wait is over" },
  /** The server is at one of its limits, or it is a {@link ForbiddenError}. The lock was not acquired. */
  busy: { definitive: true, message: "the server is busy" },
  /**
   * The request may have reached a server, and its outcome is unknown. An acquire may have been
   * granted; the lease ends the grant then. A release may have been done. A job that was aborted may be complete.
   */
  indeterminate: { definitive: false, message: "the outcome is unknown" },
  /** Less than the work budget was left of the lease when the grant came. It is given back. */
  insufficient_lease: { definitive: false, message: "too little was left of the lease" },
  /** The reason of a ticket's signal. Test for {@link LockLostError}, which covers every loss. */
  lease_over: { definitive: false, message: "the lock was lost before the work was done" },
  /** The work was done, but another client may have held the lock before its end. */
  lock_lost: { definitive: false, message: "the lock was lost before the work was done" },
  /** The work of `once` was done, but its record is not known to be written. */
  not_recorded: { definitive: false, message: "the work was done but not recorded, and may run again" },
  /** No server could be reached in time. Nothing was sent. */
  not_connected: { definitive: true, message: "no server could be reached" },
  /**
   * Servers were connected, but none that leads took the request in time. The lock was not acquired.
   * Others may hold it or not.
   */
  no_leader: { definitive: true, message: "no server that leads took the request" },
  /** No server accepts the auth token. */
  auth: { definitive: true, message: "the auth token was refused" },
  /** The other end does not speak the protocol, or its certificate is not accepted. */
  protocol: { definitive: true, message: "the server does not speak the protocol" },
  /** The leader is too old for this call, or refused it for a cause that the message names, such as a slow clock. */
  unsupported: {
    definitive: true,
    message: "the leader does not offer protocol level 4: finish upgrading the servers",
  },
  /** This client has too many calls under way. Nothing was sent. */
  too_many_calls: { definitive: true, message: "too many calls at once" },
  /** The client is closed. Nothing was sent. */
  closed: { definitive: true, message: "the client is closed" },
} as const;

/** The name of a reason. */
export type ErrorCode = keyof typeof MEANINGS;

/** A call did not do what was asked. */
export class TicketingError extends Error {
  override readonly name: string = "TicketingError";
  readonly code: ErrorCode;

  /**
   * True if the call surely changed nothing that lasts, and never will. After any other error the
   * lock may stay held until its lease ends, by a grant that no caller got.
   */
  readonly definitive: boolean;

  /** Why the server was `busy`, if it gave a cause. */
  busyCause?: "limit" | "quarantine" | "disk_full" | "sticky_limit" | "forbidden";

  /** `detail` is what a server or the system said about it, for people. `message` replaces the code's. */
  constructor(code: ErrorCode, detail?: string, message: string = MEANINGS[code].message) {
    super(detail === undefined ? message : `${message}: ${detail}`);
    this.code = code;
    this.definitive = MEANINGS[code].definitive;
  }
}

/** The lock was lost. Its code is `lock_lost`, or `lease_over` as the reason of a ticket's signal. */
export class LockLostError extends TicketingError {}

/**
 * The client's identity may not do this, or the name of a sticky acquire holds the lock in a less strict mode. A
 * retry does not help. Its code is `busy`.
 */
export class ForbiddenError extends TicketingError {
  constructor() {
    const detail = "the identity lacks the right or the prefix, or the lease exceeds its maximum hold";
    super("busy", detail, "forbidden");
    this.busyCause = "forbidden";
  }
}

/** Replaces the message of an error, also in its stack, which is what Node.js prints. */
export function reworded<E extends Error>(error: E, message: string): E {
  return Object.assign(error, { message, stack: error.stack?.replace(error.message, () => message) });
}

/** The name in an acquire holds the key already. No caller sees this. */
export class HeldByNameError extends TicketingError {}

/** Only a server could show that an argument is wrong, such as a schedule or the list of addresses. */
export class InvalidArgumentError extends TicketingError {}

/** Returns the error that a caller gets. */
export function forCaller(error: TicketingError): Error {
  return error instanceof InvalidArgumentError ? new RangeError(error.message) : error;
}

/** Returns the error for a refusal whose cause is an attribute. That cause replaces the number. */
export function namedRefusal({ cause, message }: { cause?: string; message?: string } = {}) {
  if (cause === undefined) return undefined;
  const Kind = cause === "bad_attribute" ? InvalidArgumentError : TicketingError;
  return new Kind("unsupported", message ?? cause, "the server refused the request");
}

/** The causes in a `b`, from number 1 on. */
export const CAUSES = [
  "limit",
  "quarantine",
  "disk_full",
  "forbidden",
  "repeated",
  "superseded",
  "ended",
  "silent",
  "held_by_name",
  "sticky_limit",
] as const;

export type Cause = typeof CAUSES[number];

const BUSY = {
  limit: "a limit or the identity's quota is reached",
  quarantine: "the cluster is in quarantine until earlier leases have expired",
  disk_full: "the leader's disk is full",
  sticky_limit: "the limit of sticky locks and records of runs is reached: see `ticketing status`",
};

/** Returns the error for a refusal. */
export function refusalError(cause: Cause | undefined): TicketingError {
  switch (cause) {
    case undefined:
      return new TicketingError("busy");
    case "limit":
    case "quarantine":
    case "disk_full":
    case "sticky_limit":
      return Object.assign(new TicketingError("busy", BUSY[cause]), { busyCause: cause });
    case "forbidden":
      return new ForbiddenError();
    case "held_by_name":
      return new HeldByNameError("busy");
    case "superseded":
      return new TicketingError("busy", undefined, "the request was replaced or withdrawn");
    default:
      return new TicketingError("indeterminate", `the server refused the request as ${cause}`);
  }
}

/** Returns the timeout of a wait for `key`. `note` ends the message. */
export function timeoutError(key: string, note = ""): TicketingError {
  return new TicketingError("timeout", undefined, `timed out waiting for ${JSON.stringify(key)}${note}`);
}

/** Returns the error for a command whose grant has ended. */
export function endedError(): TicketingError {
  return new LockLostError("lock_lost", undefined, "the lock is no longer held");
}

/** The reason why there is no connection to an address: it could not be made, or it ended. */
export interface DisconnectReason {
  readonly kind:
    /** The connection was lost or can't be made. What was sent may have been done. */
    | "lost"
    /** As `lost`: it was found dead, or was idle beside one that was. */
    | "replaced"
    /** The server refused the whole session: it granted nothing that is unanswered, and never will. */
    | "refused"
    /** As `refused`, by a node that did not lead during this connection. So it released nothing. */
    | "not_leading"
    /** The server refused the auth token, and so all that was sent behind it. */
    | "auth"
    /** The other end broke the protocol, or does not speak it. */
    | "protocol"
    /** The certificate is not trusted, or the other end does not use TLS. */
    | "tls"
    /** The client was closed. */
    | "closed";
  /** What a server or the system said, for people. */
  readonly detail?: string | undefined;
}

/** Returns whether the node was reached, and refused to serve. */
export function isRefusal(reason: DisconnectReason | undefined): boolean {
  return reason?.kind === "refused" || reason?.kind === "not_leading";
}

/** Returns whether a token or a certificate was refused, which a rotation may fix. */
export function isDistrust(reason: DisconnectReason | undefined): boolean {
  return reason?.kind === "auth" || reason?.kind === "tls";
}

/** Returns the error of a call of which nothing was sent, for this reason. */
export function unsentError(reason: DisconnectReason): TicketingError {
  if (reason.kind === "tls") {
    return new TicketingError("protocol", reason.detail, "the TLS handshake failed");
  }
  const isLasting = reason.kind === "auth" || reason.kind === "protocol";
  return new TicketingError(isLasting ? reason.kind : "not_connected", reason.detail);
}
