/**
 * What the client knows about who leads, and so the choice of a session for the next request. It does no I/O: the
 * dispatcher reports events, and asks for a choice.
 *
 * There is one connection to each configured address. A client that follows the leader also dials the addresses that
 * nodes name. It drops such a followed address when a dial fails and no node names it any more.
 *
 * Each node of a cluster announces the leader that it knows, and the newest announcement counts, whichever node made
 * it. It can be wrong, because a leader that was cut off still announces itself. That costs one refusal, which is
 * definitive. If no node announces a leader at a configured address, any connection is tried after a short pause. That
 * is the case for a single server, and for nodes that know each other by other addresses.
 *
 * Handles: calls that wait for ever although a connected leader would serve them. A node announces a leader only once,
 * so a wrong announcement that comes later must not erase the others, and a right one may be missing. Therefore:
 *
 * - Each connection keeps the last announcement of its node. When the leader's connection ends, the newest one that can
 *   still be true counts. Nodes that announced themselves come first.
 * - When no leader was connected for `LEADER_TIMEOUT_MS`, every connected node is tried in turn.
 * - A node that refused a request counts as the leader again only when it announces itself.
 *
 * A configured address may be an alias of a node that announces another one, so announcements are also compared with
 * each other. Suppose that the client lists three IP addresses, and all three nodes announce `n1`. Then one of them
 * announces `n2`. The client cannot tell which connection is `n1`, so the two that still name it become outdated. (If
 * both names were configured, that would be unnecessary.)
 *
 * An outdated connection is not chosen, its announcement does not count, and its calls move. One of them may go to a
 * former leader that no longer replies. Another may go to its successor, which would refuse a request that came too
 * early, and so end the connection. The first announcement on a connection outdates nothing, because it may be old
 * news. A connection stops being outdated when it announces anything, when its leader is announced again without
 * dispute, or when its turn comes after `LEADER_TIMEOUT_MS`.
 */

import { type DisconnectReason, TicketingError, isDistrust, isRefusal, unsentError } from "../errors.js";

/** The time that a new connection has for an announcement before its node is tried without one. */
const ANNOUNCEMENT_TIMEOUT_MS = 50;

/** The time for which the client waits for a cluster to announce a leader, which covers an election. */
const LEADER_TIMEOUT_MS = 3000;

export const UNLISTED = "is not among the addresses: add it, or set followLeader or TICKETING_FOLLOW";

const NO_CHALLENGE =
  "accepted the connection but sent no challenge: it may expect TLS (set TICKETING_CA), " +
  "this may be the wrong port, or the server is full or frozen";

/** The last announcement that a node made on its connection. */
type Announcement =
  | "nothing"
  /** A leader whose address is not configured. It may be a configured node by another name. */
  | "unlisted"
  /** The leader's index, and a number that grows with each announcement. */
  | {
      readonly leader: number;
      readonly number: number;
      /**
       * True if the connection to that leader has ended since, so that this node will probably announce a successor.
       */
      awaitsNews?: boolean;
    };

interface ConnectedNode<S> {
  readonly session: S;
  readonly since: number;
  announced: Announcement;
  /** The address in the node's last announcement, even if the client does not list it. */
  named?: string;
  /** True if the node still names a leader that another node has reported as replaced. */
  isOutdated: boolean;
}

/** One configured or followed address, and what is known of the node there. */
interface ConfiguredNode<S> {
  readonly address: string;
  connected?: ConnectedNode<S> | undefined;
  /** The reason why it is not connected; none before the first connection was tried. */
  down?: DisconnectReason | undefined;
  /** True if it refused a request and has neither announced itself nor served since. */
  refused: boolean;
  /** True if TCP has connected without TLS, and no challenge has arrived. */
  isMute?: boolean;
}

/** Where the next request goes. */
export type Route<S> =
  | { readonly session: S }
  /** There is no session yet. Choose again after the next event, or at this time. */
  | { readonly waitUntil: number | undefined }
  /** There is no session, for this reason, and waiting does not help. */
  | { readonly failure: DisconnectReason };

/** All configured addresses, and what is known of their nodes. `S` is a connection. */
export class Routes<S> {
  /** The configured nodes, then the followed ones. A place without an address is free. */
  private readonly nodes: ConfiguredNode<S>[];
  /** The number of configured nodes, which come first in `nodes`. */
  private readonly configured: number;
  /** The node that counts as the leader, connected or not. */
  private leader: number | undefined;
  /** The node that last showed by a reply that it leads. It is used if no connected node counts as the leader. */
  private servingNode: number | undefined;
  /** The time since which neither `leader` nor `servingNode` is connected. */
  private leaderlessSince: number | undefined;
  /**
   * The time at which a call first found no leader after connections became outdated. Their `LEADER_TIMEOUT_MS` starts
   * no earlier. Otherwise it would run out while the client is idle, and the next call could go straight to a former
   * leader that no longer replies.
   */
  private searchingSince: number | undefined;
  /** The leader's address, if a node refused a request for it and no leader has served since. */
  private referredTo: string | undefined;
  /** True once a node has announced a leader, or reported that it knows none. */
  private isCluster = false;
  /** The number of announcements so far, which orders them. */
  private announcements = 0;
  /** The node to try next when no leader is known. */
  private next = 0;

  /** `superseded` is called with the connection of a leader when another node leads. */
  constructor(
    addresses: readonly string[],
    private readonly superseded: (session: S) => void,
    private readonly followedMax = 0,
  ) {
    this.nodes = addresses.map((address) => ({ address, refused: false }));
    this.configured = addresses.length;
  }

  address(index: number): string {
    return this.node(index).address;
  }

  /** Adds the address of a leader, if it is new and there is room. Returns its index if it was added. */
  follow(address: string): number | undefined {
    if (this.indexOf(address) >= 0) return undefined;
    const free = this.indexOf("");
    const index = free < 0 ? this.nodes.length : free;
    if (index >= this.configured + this.followedMax) return undefined;
    this.nodes[index] = { address, refused: false };
    return index;
  }

  /** Drops a followed address, unless a node names it as the leader. Returns whether it did. */
  stopFollowing(index: number): boolean {
    const isNamed = this.nodes.some(
      ({ connected }) => typeof connected?.announced === "object" && connected.announced.leader === index,
    );
    if (index < this.configured || isNamed) return false;
    this.nodes[index] = { address: "", refused: false, down: { kind: "lost" } };
    return true;
  }

  /**
   * Returns whether `address` is surely another node than the one at `index`. That is so if `address` has an entry of
   * its own, with one exception: a followed `address` may be another name of a configured node at `index`.
   */
  isOtherNode(index: number, address: string): boolean {
    const other = this.indexOf(address);
    return other >= 0 && other !== index && (other < this.configured || index >= this.configured);
  }

  /** Returns the connection to the node that counts as the leader. */
  leaderSession(): S | undefined {
    const index = this.leader ?? this.servingNode;
    return index === undefined ? undefined : this.node(index).connected?.session;
  }

  /**
   * Returns whether the leader and most of the configured nodes are connected. One of those is in the
   * quorum of any new leader, and will announce it.
   */
  isWellConnected(): boolean {
    const connected = this.nodes.slice(0, this.configured).filter((node) => node.connected).length;
    return this.leader !== undefined && this.leaderSession() !== undefined && connected > this.configured / 2;
  }

  isOutdated(index: number): boolean {
    return this.node(index).connected?.isOutdated ?? false;
  }

  /** Returns whether the node's last announcement named the node itself. */
  announcesItself(index: number): boolean {
    const announced = this.node(index).connected?.announced;
    return typeof announced === "object" && announced.leader === index;
  }

  /** Returns whether the client will not dial `address`. */
  isUnlisted(address: string): boolean {
    return this.followedMax === 0 && this.indexOf(address) < 0;
  }

  /** The credentials have changed. Returns the nodes that refused the former ones, which count as untried. */
  forgetDistrust(): number[] {
    const indexes = [...this.nodes.keys()].filter((index) => isDistrust(this.node(index).down));
    for (const index of indexes) this.node(index).down = undefined;
    return indexes;
  }

  /** Returns the open connections. */
  sessions(): S[] {
    return this.nodes.flatMap((node) => (node.connected ? [node.connected.session] : []));
  }

  /** Returns the error of a call that timed out before a session could accept it, with the most helpful cause. */
  unservedError(): TicketingError {
    const lasting = this.lastingFailure();
    if (lasting) return unsentError(lasting);
    // A refusal ends the connection, but that node was reached.
    if (this.nodes.some((node) => node.connected || isRefusal(node.down))) {
      const leader = this.referredTo;
      const isListed = this.nodes.slice(0, this.configured).some((node) => node.address === leader);
      const distrust = this.nodes.find((node) => isDistrust(node.down))?.down;
      const cause = distrust && unsentError(distrust).message;
      if (leader === undefined || isListed) return new TicketingError("no_leader", cause);
      const problem = this.followedMax > 0 ? "could not be reached" : UNLISTED;
      return new TicketingError("no_leader", `the leader is at ${leader}, which ${problem}`);
    }
    const detail = this.nodes.find((node) => node.down?.detail)?.down?.detail;
    const mute = this.nodes.find((node) => node.isMute);
    const hint = mute && `${mute.address} ${NO_CHALLENGE}`;
    return new TicketingError("not_connected", detail && hint ? `${detail}; ${hint}` : (hint ?? detail));
  }

  /** Notes whether the address accepts TCP but sends no challenge. That only adds a hint to errors. */
  setMute(index: number, isMute: boolean): void {
    this.node(index).isMute = isMute;
  }

  /** Records a new connection to the node at `index`. */
  connected(index: number, session: S, now: number): void {
    const node = this.node(index);
    node.connected = { session, since: now, announced: "nothing", isOutdated: false };
    node.down = undefined;
    this.updateLeaderless(now);
  }

  /** Records that the connection to the node at `index` has ended, or could not be made. */
  disconnected(index: number, reason: DisconnectReason, now: number): void {
    const node = this.node(index);
    // The nodes that named this one as the leader will probably announce a successor: see `earliestTry`.
    for (const other of node.connected ? this.nodes : []) {
      const announced = other.connected?.announced;
      if (typeof announced === "object" && announced.leader === index) announced.awaitsNews = true;
    }
    if (isRefusal(reason)) node.refused = true;
    node.connected = undefined;
    node.down = reason;
    if (this.servingNode === index) this.servingNode = undefined;
    if (this.next === index) this.next = (index + 1) % this.nodes.length;
    if (this.leader === index) this.leader = this.announcedLeader();
    this.updateLeaderless(now);
  }

  /**
   * Compares an announcement of the node at `from` with its previous one, and returns the sessions that become outdated
   * by the change. Call this before {@link leaderAnnounced}.
   */
  compareAnnouncement(from: number, address: string, now: number): S[] {
    const source = this.node(from).connected;
    if (!source) return [];
    const former = source.named ?? address;
    source.named = address;
    source.isOutdated = false;
    // A node that changes its leader outdates those that still name the former one. If both leaders' addresses are
    // configured, the client knows their connections, and `leaderAnnounced` simply switches.
    const areListed = this.isConfigured(this.indexOf(former)) && this.isConfigured(this.indexOf(address));
    const outdated = former === address || areListed ? [] : this.outdate(former, now);
    // If every up-to-date connection that names a leader names this one, the outdated ones that name it too were right
    // after all.
    const open = this.nodes.flatMap((node) => node.connected ?? []);
    if (open.every(({ isOutdated, named }) => isOutdated || named === undefined || named === address)) {
      for (const connected of open) connected.isOutdated &&= connected.named !== address;
    }
    return outdated;
  }

  /** Marks the connections that still name the leader `former` as outdated, and returns their sessions. */
  private outdate(former: string, now: number): S[] {
    const outdated: S[] = [];
    for (const [index, { address, connected }] of this.nodes.entries()) {
      if (connected?.named === former && !connected.isOutdated) {
        connected.isOutdated = true;
        outdated.push(connected.session);
      }
      if (index === this.leader && (connected?.isOutdated || address === former)) this.leader = undefined;
      if (index === this.servingNode && connected?.isOutdated) this.servingNode = undefined;
    }
    this.searchingSince = undefined;
    this.updateLeaderless(now);
    return outdated;
  }

  /**
   * Records that the node at `from` announces `address` as the leader, and switches to that leader if it is usable.
   * Returns the index of the address if it is known and worth dialling now.
   */
  leaderAnnounced(from: number, address: string, now: number): number | undefined {
    this.isCluster = true;
    this.announcements += 1;
    const index = this.indexOf(address);
    const announcing = this.node(from).connected;
    if (announcing) {
      announcing.announced = index < 0 ? "unlisted" : { leader: index, number: this.announcements };
    }
    if (index < 0) return undefined;
    if (address !== this.referredTo) this.referredTo = undefined;
    const leader = this.node(index);
    if (index === from) leader.refused = false;
    if (index === from && announcing) announcing.isOutdated = false;
    // The announcement is recorded. Two cases now keep the client from switching. First, the named node has refused a
    // request or is outdated: it will announce itself as soon as it can serve.
    if (leader.refused || leader.connected?.isOutdated) return leader.connected ? undefined : index;
    // Second, the client has a leader, and the address is a followed one without a connection yet. It may be an
    // unreachable name of that same leader.
    if (!leader.connected && !this.isConfigured(index) && this.leaderSession() !== undefined) return index;
    const formerIndex = this.leader ?? this.servingNode;
    this.servingNode = undefined;
    if (this.leader === index) return undefined;
    const former = formerIndex === undefined ? undefined : this.node(formerIndex).connected;
    this.leader = index;
    this.updateLeaderless(now);
    // The former session may go to the same leader under an alias: its node has named this followed address too. It
    // then keeps its calls, because a release that was repeated on the new session would find its grant gone, and not
    // report success.
    const isAlias = formerIndex !== from && former?.named === address && !this.isConfigured(index);
    if (former && formerIndex !== index && !isAlias) this.superseded(former.session);
    return index;
  }

  /**
   * Records that the node at `from` refused its session because `address` leads. Returns as {@link leaderAnnounced}.
   */
  redirected(from: number, address: string, now: number): number | undefined {
    if (this.node(from).address === address) {
      // The node names itself, but its refusal proves that it does not lead.
      this.noLeaderKnown();
      return undefined;
    }
    this.referredTo = address;
    return this.leaderAnnounced(from, address, now);
  }

  /** Records that a node knows no leader. */
  noLeaderKnown(): void {
    this.referredTo = undefined;
    this.isCluster = true;
  }

  /** Records a reply that only a leader gives. The node then gets the requests, unless a leader is connected. */
  answered(index: number): void {
    this.referredTo = undefined;
    const node = this.node(index);
    node.refused = false;
    if (node.connected && !node.connected.isOutdated && this.connectedLeader() === undefined) {
      this.leader = undefined;
      this.servingNode = index;
      this.leaderlessSince = undefined;
    }
  }

  /** Chooses where the next request goes. */
  choose(now: number): Route<S> {
    const { index, waitUntil } = this.chooseNode(now);
    const session = index === undefined ? undefined : this.node(index).connected?.session;
    if (session !== undefined) return { session };
    const failure = this.lastingFailure();
    return failure ? { failure } : { waitUntil };
  }

  /** Returns the connected node to use or, if there is none yet, the time at which one may be tried. */
  private chooseNode(now: number): { index?: number; waitUntil?: number } {
    if (this.nodes.length === 1 && this.node(0).connected) return { index: 0 };
    const known = this.connectedLeader() ?? this.servingNode;
    if (known !== undefined) return { index: known };
    // No leader is connected. Take the first node, in turn, that has had its time to announce one.
    this.searchingSince ??= now;
    let earliest = Infinity;
    for (let offset = 0; offset < this.nodes.length; offset += 1) {
      const index = (this.next + offset) % this.nodes.length;
      const connected = this.node(index).connected;
      if (!connected) continue;
      const from = this.earliestTry(connected, this.searchingSince);
      if (from > now) {
        earliest = Math.min(earliest, from);
        continue;
      }
      connected.isOutdated = false;
      // The leader that was announced last can't be reached, so an older announcement is the best
      // there is.
      const leader = this.announcedLeader();
      if (leader !== undefined) {
        this.leader = leader;
        this.leaderlessSince = undefined;
        return { index: leader };
      }
      this.next = index;
      return { index };
    }
    return earliest === Infinity ? {} : { waitUntil: earliest };
  }

  /**
   * Returns the time from which a connected node is tried although none is known to lead. That is soon if no usable
   * announcement is to be expected, and otherwise after the time for an election.
   */
  private earliestTry({ announced, since, isOutdated }: ConnectedNode<S>, searchingSince: number): number {
    if (isOutdated) return Math.max(this.leaderlessSince ?? since, searchingSince) + LEADER_TIMEOUT_MS;
    // A leader is worth waiting for if its address is configured. It also is if the connection to it has ended
    // (`awaitsNews`): an election is then likely, and this node may have gone silent long ago. Any other address may be
    // unreachable from here, and only another name of a configured node.
    const namesReachable =
      typeof announced === "object" && (announced.awaitsNews || this.isConfigured(announced.leader));
    // Try the node soon in two cases. It has announced nothing and there is no sign of a cluster, so it may be a single
    // server. Or its leader is not worth waiting for, and the client counts no configured node as the leader either.
    const isLeaderUnknown =
      announced === "nothing" ? !this.isCluster : !namesReachable && !this.isConfigured(this.leader);
    if (isLeaderUnknown) return since + ANNOUNCEMENT_TIMEOUT_MS;
    return Math.max(this.leaderlessSince ?? since, since) + LEADER_TIMEOUT_MS;
  }

  /** Returns the leader by the newest announcement that can still be true. */
  private announcedLeader(): number | undefined {
    let best = { rank: 0, leader: undefined as number | undefined };
    for (const [from, { connected }] of this.nodes.entries()) {
      const announced = connected?.announced;
      if (typeof announced !== "object" || connected?.isOutdated) continue;
      const leader = this.node(announced.leader);
      if (!leader.connected || leader.refused || leader.connected.isOutdated) continue;
      // A node that announced itself ranks above all that were only named by others.
      const rank = announced.number + (announced.leader === from ? this.announcements : 0);
      if (rank > best.rank) best = { rank, leader: announced.leader };
    }
    return best.leader;
  }

  private connectedLeader(): number | undefined {
    return this.leader !== undefined && this.node(this.leader).connected ? this.leader : undefined;
  }

  private updateLeaderless(now: number): void {
    const isKnown = (this.connectedLeader() ?? this.servingNode) !== undefined;
    this.leaderlessSince = isKnown ? undefined : (this.leaderlessSince ?? now);
  }

  /**
   * Returns the reason why no address will serve, if there is one: each was tried, none is connected,
   * and at least one failed in a way that waiting does not fix.
   */
  private lastingFailure(): DisconnectReason | undefined {
    if (this.nodes.some((node) => node.down === undefined)) return undefined;
    const reasons = this.nodes.map((node) => node.down);
    const first = (kind: string) => reasons.find((reason) => reason?.kind === kind);
    return first("auth") ?? first("tls") ?? first("protocol");
  }

  private isConfigured(index: number | undefined): boolean {
    return index !== undefined && index >= 0 && index < this.configured;
  }

  private indexOf(address: string): number {
    return this.nodes.findIndex((node) => node.address === address);
  }

  private node(index: number): ConfiguredNode<S> {
    const node = this.nodes[index];
    if (!node) throw new RangeError(`there is no address ${index}`);
    return node;
  }
}
