import { expect, test } from "vitest";
import { Proposer } from "../../../../src/cluster/peer/proposer.ts";
import { decodeBatch } from "../../../../src/cluster/peer/state/ownership-commands.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

test("batches concurrent commands, including a pending background command", async () => {
  const ports = virtualPorts();
  const proposed: number[] = [];
  const proposer = new Proposer({
    ports,
    source: () => ({ id: 1, boot: 1 }),
    propose(data) {
      const batch = decodeBatch(data);
      proposed.push(batch.commands.length);
      const answers = batch.commands.map(() => ({ type: "done" }) as const);
      queueMicrotask(() => proposer.onApplied(batch, { answers, departed: [], taken: new Map() }));
      return undefined;
    },
  });
  const admit = (runId: string) => proposer.submit({ type: "admit", runId });
  await ports.settle(Promise.all(["a", "b", "c"].map(admit)));
  proposer.submitInBackground({ type: "finish", runId: "a" });
  await ports.settle(admit("d"));
  await ports.advance(1_000);
  await ports.settle(admit("e"));
  expect(proposed).toEqual([3, 2, 1]);
});
