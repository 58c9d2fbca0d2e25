import type { PeersApi } from "../../../src/cluster/peer/admin-api-types.ts";
import { invalid } from "../../../src/errors.ts";
import { createFailoverMembershipClient } from "../../../src/server/rpc/peer/failover-membership-client.ts";
import { createRaftDialer, type RaftDialOptions } from "./raft-dialer.ts";

/** Creates the membership client for `agentmatic peers`, which uses the first peer that responds. */
export function createMembershipAdminClient(
  addresses: readonly string[],
  options: RaftDialOptions = {},
): PeersApi & { close(): Promise<void> } {
  if (addresses.length === 0) throw invalid("peers", "must list at least one address");
  const dial = createRaftDialer(options);
  const peers = addresses.map(dial);
  return {
    ...createFailoverMembershipClient(peers),
    close: async () => {
      for (const peer of peers) peer.disconnect();
    },
  };
}
