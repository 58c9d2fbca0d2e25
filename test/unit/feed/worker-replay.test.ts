/** A reader that moves to another coordinator after every event gets each token once, in order (virtual time). */
import { expect, test } from "vitest";
import type { JoinedEvent } from "../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { generator } from "../../support/seed.ts";
import { stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

const events = ["messages", "updates"] as const;
const expected = ["one", "two", "three"].flatMap((name) => [..."abcd", name]);

async function readHopping(seed: number, fault: "none" | "links" | "worker"): Promise<JoinedEvent[]> {
  const random = generator(seed);
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (id, { streamMessage }) => {
      for (const delta of "abcd") {
        streamMessage({ type: "text-delta", id, delta });
        if (random() < 0.6) await cluster.sim.sleep(random() * 60);
      }
    }),
  );
  const workers = [await cluster.addWorker("w0"), await cluster.addWorker("w1")];
  const services = [0, 1, 2, 3].map(() => new RunsService(cluster.addCoordinator().coordinator));
  await cluster.settle(services[0]!.submit({ graph: "steps", runId: "r", events }));
  cluster.sim.after(random() * 250, () => {
    if (fault === "worker") workers.find(({ worker }) => worker.id === cluster.runState().owner)?.proc.kill();
    if (fault !== "none") cluster.cutLinks();
  });
  const received: JoinedEvent[] = [];
  const read = async () => {
    while (received.length < 100) {
      const after = received.at(-1)?.id ?? "0";
      for await (const frame of services[Math.floor(random() * services.length)]!.join("r", { events, after })) {
        if (frame.type === "end") return;
        received.push(frame);
        break;
      }
      await cluster.sim.sleep(random() * 25);
    }
  };
  await cluster.settle(read());
  return received;
}

function labelOf({ kind, node, data }: JoinedEvent): string {
  return kind === "messages" ? (data as [{ delta: string }])[0].delta : node || kind;
}

test.each(["none", "links"] as const)("every coordinator continues exactly (fault: %s)", async (fault) => {
  for (let seed = 1; seed <= 25; seed++) {
    const labels = (await readHopping(seed, fault)).map(labelOf);
    expect(labels, `seed ${seed}`).toEqual(expected);
  }
});

test("a lost worker's tokens are retracted, and no token is missing or repeated without a notice", async () => {
  let retractions = 0;
  for (let seed = 1; seed <= 50; seed++) {
    const labels = (await readHopping(seed, "worker")).map(labelOf);
    const context = `seed ${seed}: ${labels}`;
    expect(
      labels.filter((label) => /one|two|three/.test(label)),
      context,
    ).toEqual(["one", "two", "three"]);
    for (const step of labels
      .join("")
      .split(/one|two|three/)
      .slice(0, 3)) {
      const text = step.split("retract").at(-1)!.replaceAll("gap", "");
      const mayBePartial = labels.includes("gap") || step.endsWith("retract");
      expect(text, context).toBe(mayBePartial ? "abcd".slice(0, text.length) : "abcd");
    }
    if (labels.includes("retract")) retractions++;
  }
  expect(retractions).toBeGreaterThan(10);
});
