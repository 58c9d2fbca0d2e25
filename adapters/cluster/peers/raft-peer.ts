/** Runs a Raft member in this process, with its log on disk and RPC connections to the other members. */
import type { ConnectRouter } from "@connectrpc/connect";
import type { PeerLoad, PeerStatus, PeersApi } from "../../../src/cluster/peer/admin-api-types.ts";
import { resolveTiming } from "../../../src/cluster/peer/failure-detection-timeouts.ts";
import { defaultLogSizes } from "../../../src/cluster/peer/log/disk-log.ts";
import { parseInitialCluster } from "../../../src/cluster/peer/membership/bootstrap.ts";
import { Peer } from "../../../src/cluster/peer/peer.ts";
import type { Introduction, PeerFrame } from "../../../src/cluster/peer/peer-protocol-types.ts";
import { type AgentmaticError, invalid } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";
import type { Ownership } from "../../../src/run/peer-ownership-interface.ts";
import type { DocumentStore } from "../../../src/run/store/document-store-interface.ts";
import { peerRoutes } from "../../../src/server/rpc/peer/routes.ts";
import { logCallError } from "../../host/logging/log-call-error.ts";
import { parseAddress } from "../../host/network/address.ts";
import { openDataDirectory } from "../../host/raft-storage/data-directory.ts";
import { createRaftDialer, type RaftDialOptions } from "./raft-dialer.ts";

export interface RaftPeerOptions extends RaftDialOptions {
  /** This member's entry in `peers`. */
  readonly id: string;
  /**
   * `HOST:PORT` of every peer, including this one. All peers need the same list, with one or at least three entries.
   */
  readonly peers: readonly string[];
  /** A directory used only by this peer. It is created if missing. */
  readonly dataDir: string;
  /** The residency zone of the store; "" without zones. Peers of other zones are rejected. */
  readonly zone: string;
  /** This process's region, or "" if unknown. */
  readonly region: string;
  /** Document access to the store that the peers share. */
  readonly documents: Pick<DocumentStore, "getDocument" | "putDocument">;
  /** On first start, take over a store whose previous cluster is permanently gone. */
  readonly newCluster?: boolean;
  /** The leader's heartbeat interval. Default: 200. */
  readonly heartbeatMs?: number;
  /** The election timeout. Default: 2,000. */
  readonly electionMs?: number;
  readonly ports: Ports;
  /** Returns this peer's current load. Called several times a second. */
  load(): PeerLoad;
}

export interface RaftPeer extends PeersApi {
  readonly ownership: Ownership;
  /** Serve these routes at this peer's advertised address as soon as it is open. */
  readonly routes: (router: ConnectRouter) => void;
  /** Resolves if the member stops after a disk failure or removal from the cluster. The process should then exit. */
  readonly failure: Promise<AgentmaticError>;
  status(): PeerStatus;
  /**
   * Stops the member, transferring leadership first. Call it after `ownership.leave()` and before the routes are
   * closed.
   */
  close(): Promise<void>;
}

/**
 * Resolves once the data directory is open. The member joins in the background, and `ownership.enter` waits for a
 * quorum. Throws `InvalidArgument`, or `FailedPrecondition` if another process or peer uses the directory.
 */
export async function openRaftPeer(options: RaftPeerOptions): Promise<RaftPeer> {
  const { id, peers, dataDir, zone, region, ports, heartbeatMs, electionMs, documents, newCluster = false } = options;
  const initialCluster = parseInitialCluster(peers.map((peer) => checkPeerAddress("peers", peer)));
  if (!peers.includes(id)) throw invalid("id", `"${id}" matches no peer; use one of ${peers.join(", ")}`);
  const timing = resolveTiming(heartbeatMs, electionMs);
  const dial = createRaftDialer(options);
  const folder = await openDataDirectory(dataDir, ports);
  const load = () => options.load();
  const member = await Peer.open({
    address: id,
    initialCluster,
    zone,
    region,
    folder,
    timing,
    sizes: defaultLogSizes,
    dial,
    documents,
    newCluster,
    ports,
    load,
  });
  const api: PeersApi = {
    members: () => member.members(),
    // The address is validated first, because every peer dials it once the change commits.
    add: async (added, signal) => await member.add(checkPeerAddress("address", added), signal),
    remove: (removed, removeOptions, signal) => member.remove(removed, removeOptions, signal),
    transfer: (leader, signal) => member.transfer(leader, signal),
  };
  const memberHandlers = {
    meet: (introduction: Introduction) => member.meet(introduction),
    exchange: (frames: AsyncIterable<PeerFrame>) => member.exchange(frames),
  };
  return {
    ...api,
    ownership: member.ownership,
    failure: member.failure,
    routes: peerRoutes({ ...api, ...memberHandlers }, (thrown) => logCallError(ports.logger, "peer", thrown)),
    status: () => member.status,
    close: () => member.close(),
  };
}

function checkPeerAddress(field: string, address: string): string {
  const { host, port } = parseAddress(field, address);
  if (port === 0 || host === "0.0.0.0")
    throw invalid(field, `"${address}" cannot be dialled by other peers; use a specific host and a non-zero port`);
  return address;
}
