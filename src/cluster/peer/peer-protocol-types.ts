/**
 * The peer-to-peer protocol as plain values. `src/server/rpc` sends them over the network; in-process peers pass them
 * directly.
 */
import type { MemberId, Message } from "../raft/types.ts";
import type { PeerLoad, PeersApi } from "./admin-api-types.ts";

/** Sent by a peer that starts with an empty data directory. */
export interface Introduction {
  /** Identifies the cluster by the addresses of its initial peers. */
  readonly cluster: string;
  readonly zone: string;
  readonly address: string;
  /** A random ID created with the data directory. A changed ID shows that the peer has lost its Raft votes. */
  readonly disk: string;
}

export interface IntroductionReply {
  readonly cluster: string;
  /** The caller's member ID in that cluster. */
  readonly id: MemberId;
  readonly members: ReadonlyMap<MemberId, string>;
}

export interface Hello extends Introduction {
  readonly id: MemberId;
  /** How many times the peer has started on its data directory. */
  readonly boot: number;
}

export type PeerFrame =
  /** The handshake, sent once as the first frame. */
  | { readonly type: "hello"; readonly hello: Hello }
  | {
      readonly type: "messages";
      readonly messages: readonly Message[];
      /** A follower sends its own load. The leader sends the loads of all members. */
      readonly loads: ReadonlyMap<MemberId, PeerLoad>;
    }
  /** A snapshot chunk, interleaved with other frames. Only the first chunk has `message`, with empty snapshot data. */
  | { readonly type: "part"; readonly message?: SnapshotMessage; readonly data: Uint8Array; readonly last: boolean };

export type SnapshotMessage = Message & { readonly type: "snapshot" };

export interface PeerEndpoint extends PeersApi {
  /** Registers a bootstrapping peer's disk ID. Throws `FailedPrecondition` if the caller may not join. */
  meet(introduction: Introduction, signal?: AbortSignal): Promise<IntroductionReply>;
  /**
   * Receives the caller's frames until the connection closes, and yields this member's ID once after the handshake.
   * Throws the same errors as `meet`, and ends normally when `signal` aborts.
   */
  exchange(frames: AsyncIterable<PeerFrame>, signal: AbortSignal): AsyncIterable<MemberId>;
}

/** Creates a client that connects on its first call and reconnects on later calls if needed. */
export type PeerDialer = (address: string) => PeerEndpoint & { disconnect(): void };
