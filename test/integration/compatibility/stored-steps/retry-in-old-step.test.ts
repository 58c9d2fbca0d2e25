/** A node that release 0.6 has paused is retried under this release, after its subgraph has finished. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { errorWith } from "../../../support/error-matchers.ts";
import { root } from "../../../support/imports.ts";
import { checkoutRelease } from "../../../support/releases.ts";
import { type AppApi, loadAppApi } from "../steps-in-flight.ts";

const [released, current] = [await loadAppApi(checkoutRelease("0.6.0")), await loadAppApi(root)];
const thread = { threadId: "t" };

async function resumeAfterUpgrade(inputOf: (retryAttempt: number) => string): Promise<unknown> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-old-retry-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const invoke = async (api: AppApi, input: object) => {
    await using checkpointer = new api.SqliteSaver({ path: join(folder, "store.db") });
    await checkpointer.setup();
    const draft = api.entrypoint("draft", (input: string) => input);
    return await new api.StateGraph({ text: api.Annotation<unknown> })
      .addNode(
        "write",
        async (_, ctx) => {
          ctx.interrupt("Write?");
          const text = await ctx.invoke(draft, inputOf(ctx.retryAttempt));
          if (ctx.retryAttempt === 1) throw new Error("rejected");
          return { text };
        },
        { retryPolicy: { maxAttempts: 2, initialInterval: 1 } },
      )
      .addEdge(api.START, "write")
      .compile({ name: "writer", checkpointer })
      .invoke(input, thread);
  };
  await invoke(released, {});
  return await invoke(current, new current.Command({ resume: true }));
}

test("other input fails instead of getting the first output", async () => {
  await expect(resumeAfterUpgrade((attempt) => `draft ${attempt}`)).rejects.toEqual(
    errorWith("FailedPrecondition", { reason: "replay-input-changed" }),
  );
});

test("the same input gets the stored output", async () => {
  expect(await resumeAfterUpgrade(() => "draft")).toEqual({ text: "draft" });
});
