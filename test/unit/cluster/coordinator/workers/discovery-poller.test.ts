import { expect, test } from "vitest";
import { DiscoveryPoller } from "../../../../../src/cluster/coordinator/workers/discovery-poller.ts";
import { invalid } from "../../../../../src/errors.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";

test("an invalid discovered address does not hide the addresses after it", async () => {
  const added: string[] = [];
  const poller = new DiscoveryPoller({
    discovery: { find: async () => ["a:1", ":1", "b:1"] },
    ports: virtualPorts(),
    add(address) {
      if (address === ":1") throw invalid("address", "has no host");
      added.push(address);
    },
    remove: () => {},
    isInUse: () => false,
  });
  await poller.poll();
  await poller.poll();
  poller.close();
  expect(added).toEqual(["a:1", "b:1"]);
});
