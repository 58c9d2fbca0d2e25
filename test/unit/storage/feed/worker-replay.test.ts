/** A reader that moves to another coordinator after every event gets each token once, in order (virtual time). */
import { expect, test } from "vitest";
import type { JoinedEvent } from "../../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { generator, isLong } from "../../../support/seed.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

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

/** Returns the text that a client shows when each step ends, and whether a retraction was the last thing it received. */
function shownSteps(received: readonly JoinedEvent[]) {
  const steps = [];
  let shown = { text: "", isRetracted: false };
  let startsWithGap = false;
  for (const event of received) {
    if (event.kind === "gap" && shown.text === "") startsWithGap = true;
    if (event.kind === "messages") shown = { text: shown.text + labelOf(event), isRetracted: false };
    if (event.kind === "retract") shown = { text: "", isRetracted: true };
    if (event.kind !== "updates") continue;
    steps.push({ node: event.node, ...shown, startsWithGap });
    startsWithGap = false;
    shown = { text: "", isRetracted: false };
  }
  return steps;
}

test("a lost worker's tokens are retracted, and no token is missing or repeated without a notice", async () => {
  const seedCount = isLong ? 50 : 20;
  let retractions = 0;
  for (let seed = 1; seed <= seedCount; seed++) {
    const received = await readHopping(seed, "worker");
    const context = `seed ${seed}: ${received.map(labelOf)}`;
    const steps = shownSteps(received);
    expect(
      steps.map(({ node }) => node),
      context,
    ).toEqual(["one", "two", "three"]);
    const hasGap = received.some(({ kind }) => kind === "gap");
    const allowed = hasGap ? ["", "a", "ab", "abc", "abcd"] : ["abcd"];
    // A step may lack its first tokens only if a gap stands in their place.
    for (const { text, isRetracted, startsWithGap } of steps)
      if (!isRetracted) expect(startsWithGap ? [...allowed, "bcd", "cd", "d"] : allowed, context).toContain(text);
    if (received.some(({ kind }) => kind === "retract")) retractions++;
  }
  expect(retractions).toBeGreaterThan(seedCount / 5);
});
