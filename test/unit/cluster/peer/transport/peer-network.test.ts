import { expect, test } from "vitest";
import { parseInitialCluster } from "../../../../../src/cluster/peer/membership/bootstrap.ts";
import { FailureDetector } from "../../../../../src/cluster/peer/membership/failure-detector.ts";
import { JoinGuard } from "../../../../../src/cluster/peer/membership/join-guard.ts";
import type { MemberIdentity } from "../../../../../src/cluster/peer/membership/member-identity.ts";
import type { Hello, PeerFrame } from "../../../../../src/cluster/peer/peer-protocol-types.ts";
import { OwnershipState } from "../../../../../src/cluster/peer/state/ownership-state.ts";
import { PeerNetwork } from "../../../../../src/cluster/peer/transport/peer-network.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";
import { mentioning } from "../../../../support/error-matchers.ts";

const peers = ["peer-1:9090", "peer-2:9090", "peer-3:9090"];

function helloOf(id: number): Hello {
  return { cluster: peers.join(","), zone: "", address: peers[id - 1]!, disk: `disk-${id}`, id, boot: 1 };
}

test("rejects the connection of a member that is removed during its handshake", async () => {
  const state = new OwnershipState();
  for (const [index, address] of peers.entries()) state.addMember(index + 1, address);
  // A slow disk write keeps the handshake open.
  const verified = Promise.withResolvers<boolean>();
  const verifying = Promise.withResolvers<void>();
  const verifyDisk = () => {
    verifying.resolve();
    return verified.promise;
  };
  const identity = { hello: helloOf(1), isActive: true, verifyDisk };
  const ports = virtualPorts();
  const noop = () => undefined;
  const network = new PeerNetwork({
    joinGuard: new JoinGuard(identity as unknown as MemberIdentity, parseInitialCluster(peers), () => state),
    failureDetector: new FailureDetector(ports),
    dial: () => {
      throw new Error("dial() is not used in this test");
    },
    ports,
    hello: () => identity.hello,
    loads: () => new Map(),
    onMessage: noop,
    onDisconnect: noop,
    onUnreachable: noop,
    onConnectivityChange: noop,
    onSnapshot: noop,
    onRejected: noop,
  });
  async function* frames(): AsyncGenerator<PeerFrame> {
    yield { type: "hello", hello: helloOf(3) };
    await new Promise(() => undefined);
  }
  const admitted = network.accept(frames()).next();
  await verifying.promise;
  state.removeMember(3);
  network.setMembers(new Map([[1, peers[0]!]]), state.lastMemberId);
  verified.resolve(true);
  await expect(admitted).rejects.toMatchObject({
    code: "FailedPrecondition",
    message: mentioning("agentmatic peers add peer-3:9090"),
  });
  network.close();
});
