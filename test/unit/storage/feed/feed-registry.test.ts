import { expect, test } from "vitest";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

test.each([{}, { events: ["values"] as const }])(
  "a reused run ID never replays the deleted run: %j",
  async (options) => {
    await using stack = new AsyncDisposableStack();
    const { runs } = await startCluster(stack);
    const stream = async (text: string) => {
      await runs.submit({ graph: "g", runId: "t", input: { text }, ...options });
      let received = "";
      for await (const frame of runs.join("t", { events: ["values"] })) received += JSON.stringify(frame);
      return received;
    };
    expect(await stream("erased")).toContain("erased");
    await runs.deleteThread({ threadId: "t" });
    const second = await stream("fresh");
    expect(second).toContain("fresh");
    expect(second).not.toContain("erased");
  },
);
