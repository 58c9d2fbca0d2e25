/** The runs of a process share the store's write queue, so one of them must not fill it. */
import { expect, test } from "vitest";
import { AgentmaticError, MemorySaver, workflow } from "../../../../src/mod.ts";
import { type VirtualPorts, virtualPorts } from "../../../../src/testing/mod.ts";

const taskCount = 1_000;

function startFanOut(checkpointer: MemorySaver, ports: VirtualPorts) {
  const job = workflow({ name: "job", checkpointer, ports }, async (_: unknown, ctx) => {
    const tasks = Array.from({ length: taskCount }, (_, row) => ctx.task({ name: "row", id: `${row}` }, () => row));
    return (await Promise.all(tasks)).length;
  });
  return ports.settle(job.invoke({}, { threadId: "t" }));
}

test("a fan-out has at most 256 writes in the store at once", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const putWrites = saver.putWrites.bind(saver);
  let [inFlight, most] = [0, 0];
  saver.putWrites = async (batch) => {
    most = Math.max(most, ++inFlight);
    await new Promise<void>((resolve) => ports.timers.after(1, resolve));
    inFlight--;
    return await putWrites(batch);
  };

  expect(await startFanOut(saver, ports)).toBe(taskCount);
  expect(most).toBe(256);
});

test("an outage fails the waiting writes together with the first", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const tried = new Set<unknown>();
  saver.putWrites = ([request]) => {
    tried.add(request);
    return Promise.reject(new AgentmaticError("Unavailable", "down"));
  };

  await expect(startFanOut(saver, ports)).rejects.toMatchObject({ code: "Unavailable" });
  await ports.clock.advance(600_000);
  expect(tried.size).toBe(256);
});
