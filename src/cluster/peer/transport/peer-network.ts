/** Manages a member's connections: one outbound and one inbound stream for every other member. */
import { type AgentmaticError, invalid } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { raceAbort } from "../../../util/concurrency/race-abort.ts";
import type { MemberId, Message } from "../../raft/types.ts";
import type { PeerLoad } from "../admin-api-types.ts";
import type { FailureDetector } from "../membership/failure-detector.ts";
import type { JoinGuard } from "../membership/join-guard.ts";
import type { Hello, PeerDialer, PeerFrame } from "../peer-protocol-types.ts";
import { OutboundConnection } from "./outbound-connection.ts";
import { SnapshotAssembler } from "./snapshot-assembler.ts";

export interface NetworkOptions {
  readonly joinGuard: JoinGuard;
  readonly failureDetector: FailureDetector;
  readonly dial: PeerDialer;
  readonly ports: Ports;
  hello(): Hello;
  loads(): ReadonlyMap<MemberId, PeerLoad>;
  onMessage(message: Message): void;
  /** Called when the inbound connection from a member is lost. */
  onDisconnect(id: MemberId): void;
  /** Called when messages sent to a member may have been lost. */
  onUnreachable(id: MemberId): void;
  /** Called when the outbound connection to a member is established or lost. */
  onConnectivityChange(id: MemberId): void;
  onSnapshot(id: MemberId, sent: boolean): void;
  /** Called when a majority of the other members rejects this one. */
  onRejected(error: AgentmaticError): void;
}

/**
 * For this long after a member's proposal, commit index updates are sent to it immediately, because it is waiting for
 * one.
 */
const proposerWaitMs = 1000;

export class PeerNetwork {
  readonly #options: NetworkOptions;
  readonly #outbound: Map<MemberId, OutboundConnection> = new Map();
  /** The latest inbound connection from each member, with a controller that closes it when the member is removed. */
  readonly #inbound: Map<MemberId, { readonly hello: Hello; readonly removed: AbortController }> = new Map();
  /** The members that reject this one, with their errors. */
  readonly #rejections: Map<MemberId, AgentmaticError> = new Map();
  /** The members with an established outbound connection. */
  readonly #connected: Set<MemberId> = new Set();
  /** The term and log index last acknowledged to each member. */
  readonly #lastAcknowledged: Map<MemberId, readonly [term: number, index: number]> = new Map();
  /** When each member last forwarded a proposal. */
  readonly #lastProposalMs: Map<MemberId, number> = new Map();
  #isClosed = false;

  constructor(options: NetworkOptions) {
    this.#options = options;
  }

  /**
   * Connects to `members` and disconnects from removed ones. IDs above `lastMemberId` were added later and stay
   * connected.
   */
  setMembers(members: ReadonlyMap<MemberId, string>, lastMemberId: MemberId): void {
    for (const [id, link] of this.#outbound) {
      if (members.has(id) || id > lastMemberId) continue;
      link.close();
      this.#outbound.delete(id);
      this.#rejections.delete(id);
      this.#connected.delete(id);
      this.#inbound.get(id)?.removed.abort();
      this.#inbound.delete(id);
    }
    for (const [id, address] of members) this.#connect(id, address);
  }

  send(messages: readonly Message[]): void {
    for (const message of messages) this.#outbound.get(message.to)?.send(message, this.#isUrgent(message));
  }

  /** Reopens all outbound connections, which signals to the followers that this member no longer leads. */
  reconnectAll(): void {
    for (const link of this.#outbound.values()) link.reconnect();
  }

  /** Serves an inbound connection. Yields this member's ID once, after the handshake. */
  async *accept(frames: AsyncIterable<PeerFrame>): AsyncGenerator<MemberId, void, undefined> {
    const { joinGuard, failureDetector, hello: localHello, onDisconnect } = this.#options;
    let hello: Hello | undefined;
    const removed = new AbortController();
    const assembler = new SnapshotAssembler();
    try {
      for await (const frame of untilAborted(frames, removed.signal)) {
        if (this.#isClosed) return;
        if (frame.type === "hello") {
          await joinGuard.admit(frame.hello);
          // Check again: `setMembers` could not close this connection if the member was removed during `admit`.
          joinGuard.checkMember(frame.hello);
          hello = frame.hello;
          this.#inbound.set(hello.id, { hello, removed });
          failureDetector.onConnect(hello.id, hello.boot);
          // A newly added member does not know the membership yet, so it connects back to any admitted caller.
          this.#connect(hello.id, hello.address);
          // Responses use the outbound connection, so they must not wait for its backoff.
          this.#outbound.get(hello.id)?.skipBackoff();
          yield localHello().id;
        } else {
          if (!hello) throw invalid("frame", "the first frame of a peer connection must be a hello");
          this.#handleFrame(hello.id, frame, assembler);
        }
      }
      // `admit` throws the removal error, so that even an idle learner finds out that it was removed.
      if (hello && removed.signal.aborted) await joinGuard.admit(hello);
    } finally {
      if (hello && this.#inbound.get(hello.id)?.hello === hello && !this.#isClosed) {
        this.#inbound.delete(hello.id);
        failureDetector.onDisconnect(hello.id);
        onDisconnect(hello.id);
      }
    }
  }

  isConnectedTo(id: MemberId): boolean {
    return this.#connected.has(id);
  }

  close(): void {
    this.#isClosed = true;
    for (const link of this.#outbound.values()) link.close();
  }

  #handleFrame(from: MemberId, frame: Exclude<PeerFrame, { type: "hello" }>, assembler: SnapshotAssembler): void {
    const { failureDetector, onMessage, hello } = this.#options;
    // An address may resolve to the wrong machine. A commit index meant for another member would be unsafe to apply
    // here.
    const isAddressedCorrectly = (message: Message) => message.from === from && message.to === hello().id;
    if (frame.type === "messages") {
      failureDetector.onMessage(from, frame.loads);
      for (const message of frame.messages) {
        if (!isAddressedCorrectly(message)) continue;
        if (message.type === "propose") this.#lastProposalMs.set(from, this.#options.ports.clock.monotonicMs());
        onMessage(message);
      }
      return;
    }
    failureDetector.onMessage(from, new Map());
    const snapshot = assembler.addChunk(frame);
    if (snapshot && isAddressedCorrectly(snapshot)) onMessage(snapshot);
  }

  #connect(id: MemberId, address: string): void {
    if (this.#outbound.has(id) || this.#isClosed || id === this.#options.hello().id) return;
    const { dial, ports, hello, loads, onUnreachable, onSnapshot } = this.#options;
    const link = new OutboundConnection({
      id,
      address,
      dial,
      ports,
      hello,
      loads,
      onHandshake: (rejection) => this.#onHandshake(id, rejection),
      onDropped: () => onUnreachable(id),
      onDisconnect: () => {
        this.#lastAcknowledged.delete(id);
        onUnreachable(id);
        if (this.#connected.delete(id)) this.#options.onConnectivityChange(id);
      },
      onSnapshot: (sent) => onSnapshot(id, sent),
    });
    this.#outbound.set(id, link);
  }

  /**
   * Decides whether to send a message immediately. Sending is a large part of the cost of a commit, so duplicate
   * acknowledgments and commit index updates that no proposer waits for go out with the next message or heartbeat.
   */
  #isUrgent(message: Message): boolean {
    if (message.type === "append" && message.entries.length === 0) {
      const proposedAtMs = this.#lastProposalMs.get(message.to) ?? Number.NEGATIVE_INFINITY;
      return this.#options.ports.clock.monotonicMs() - proposedAtMs < proposerWaitMs;
    }
    if (message.type !== "append-response" || message.reject) return true;
    const { to, term, index } = message;
    const previous = this.#lastAcknowledged.get(to);
    this.#lastAcknowledged.set(to, [term, index]);
    return previous?.[0] !== term || previous[1] !== index;
  }

  /** Only rejection by a majority is fatal, because a single member may be running on a stale copy of its data. */
  #onHandshake(id: MemberId, rejection: AgentmaticError | undefined): void {
    if (!rejection) {
      this.#rejections.delete(id);
      this.#connected.add(id);
      this.#options.onConnectivityChange(id);
      return;
    }
    this.#rejections.set(id, rejection);
    if (this.#rejections.size > this.#outbound.size / 2) this.#options.onRejected(rejection);
  }
}

/** Yields from `source` until the signal aborts, then closes it, so that no pending read keeps the connection open. */
async function* untilAborted<T>(source: AsyncIterable<T>, signal: AbortSignal): AsyncGenerator<T, void, undefined> {
  const items = source[Symbol.asyncIterator]();
  try {
    for (;;) {
      const next = await raceAbort(signal, items.next()).catch((thrown: unknown) => {
        if (signal.aborted) return undefined;
        throw thrown;
      });
      if (!next || next.done) return;
      yield next.value;
    }
  } finally {
    void items.return?.();
  }
}
