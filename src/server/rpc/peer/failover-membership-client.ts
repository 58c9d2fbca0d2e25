/** A membership client that fails over between peers, any of which can serve a call. */

import type { PeersApi } from "../../../cluster/peer/admin-api-types.ts";
import { AgentmaticError } from "../../../errors.ts";

/** Tries the next peer on `Unavailable`. Membership changes are idempotent, so they are safe to repeat. */
export function createFailoverMembershipClient(peers: readonly PeersApi[]): PeersApi {
  const withFailover = async <Answer>(call: (peer: PeersApi) => Promise<Answer>): Promise<Answer> => {
    let failure: unknown;
    for (const peer of peers) {
      try {
        return await call(peer);
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "Unavailable")) throw thrown;
        failure = thrown;
      }
    }
    throw failure;
  };
  return {
    members: (signal) => withFailover((peer) => peer.members(signal)),
    add: (address, signal) => withFailover((peer) => peer.add(address, signal)),
    remove: (address, options, signal) => withFailover((peer) => peer.remove(address, options, signal)),
    transfer: (address, signal) => withFailover((peer) => peer.transfer(address, signal)),
  };
}
