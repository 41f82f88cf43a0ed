/** The grants of a client's tickets that are neither released nor collected. */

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

  /** Returns a grant beside which a request with this key and limit cannot be granted. */
  conflictingWith(key: string, limit: number): Grant | undefined {
    return this.byKey.get(key)?.find((grant) => Math.min(grant.limit, limit) === 1 && !grant.loss);
  }

  *[Symbol.iterator](): Iterator<Grant> {
    for (const grants of this.byKey.values()) yield* grants;
  }
}
