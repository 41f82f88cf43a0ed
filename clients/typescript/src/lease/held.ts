/**
 * The grants of a client's tickets that are neither released nor garbage collected. They show whether a call waits for
 * its own client's lock, and whether the client needs to reconnect quickly.
 */

import type { Grant } from "./grant.js";

export class HeldGrants {
  private readonly byKey = new Map<string, readonly Grant[]>();

  add(grant: Grant): void {
    this.byKey.set(grant.key, [...(this.byKey.get(grant.key) ?? []), grant]);
  }

  delete(grant: Grant): void {
    const others = this.byKey.get(grant.key)?.filter((each) => each !== grant);
    if (others?.length) this.byKey.set(grant.key, others);
    else this.byKey.delete(grant.key);
  }

  /** Returns a grant of this client that blocks a request with this key and limit, because either one is exclusive. */
  conflictingWith(key: string, limit: number): Grant | undefined {
    return this.byKey.get(key)?.find((grant) => Math.min(grant.limit, limit) === 1 && !grant.loss);
  }

  *[Symbol.iterator](): Iterator<Grant> {
    for (const grants of this.byKey.values()) yield* grants;
  }
}
