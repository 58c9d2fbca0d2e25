/** A program that the previous release can run too. As a worker's `--graphs` module, it is built with the package in CHECKOUT. */
import { appendFileSync, existsSync } from "node:fs";
import { join } from "node:path";
import { isStepCount, tool } from "ai";
import { z } from "zod";
import { loadPublicApi } from "../../integration/compatibility/checkout.ts";
import { until } from "../../support/wait.ts";

type ProgramApi = Awaited<ReturnType<typeof loadPublicApi>> &
  typeof import("../../../src/sdk/ai-sdk/mod.ts") &
  typeof import("../../../src/sdk/ai-sdk/turn/mod.ts");

/** Effects are appended to `effects` in `folder`. Each slow step waits until the file `go` exists there. */
export async function createProgram(checkout: string, folder: string, label: string) {
  const api = (await loadPublicApi(checkout, [".", "./testing", "./ai-sdk", "./ai-sdk/turn"])) as ProgramApi;
  const perform = (name: string, result: unknown = "done") => {
    appendFileSync(join(folder, "effects"), `${name} on ${label}\n`);
    return result;
  };
  const performSlowly = async (name: string) => {
    perform(name);
    await until(() => existsSync(join(folder, "go")), { what: "the test", timeoutMs: 240_000 });
    return "done";
  };
  const settingsFor = (name: string) => ({
    model: api.scriptedModel(({ prompt }) => {
      const step = prompt.filter(({ role }) => role === "tool").length;
      perform(`${name}: model ${step}`);
      return [api.toolCall("look", {}), api.toolCall("refund", {}), "It is refunded."][step]!;
    }),
    tools: {
      look: tool({ inputSchema: z.object({}), execute: async () => perform(`${name}: look`) }),
      refund: tool({ inputSchema: z.object({}), execute: () => performSlowly(`${name}: refund`) }),
    },
    stopWhen: isStepCount(5),
  });

  const order = api.workflow("order", async (_: unknown, ctx) => {
    const receipt = await ctx.task("charge", () => perform("order: charge", { cents: 700, at: new Date(0) }));
    await ctx.task("pack", () => performSlowly("order: pack"));
    return receipt;
  });
  const flaky = api.workflow("flaky", async (initialInterval: number, ctx) => {
    await ctx.task("charge", () => perform(`flaky ${initialInterval}: charge`));
    return await ctx.task({ name: "send", retryPolicy: { maxAttempts: 9, initialInterval, jitter: false } }, () => {
      perform(`flaky ${initialInterval}: send`);
      if (label !== "current") throw new Error("This worker cannot reach the mail server.");
      return "sent";
    });
  });
  const turn = api.durableTurn({ name: "turn" }, async (prompt: string) =>
    api
      .streamText({ ...settingsFor("turn"), prompt })
      .toUIMessageStreamResponse({ onEnd: () => void perform("turn: save") }),
  );
  return { order, flaky, turn };
}

const { CHECKOUT, FOLDER = "", LABEL = "" } = process.env;
export const graphs = CHECKOUT ? Object.values(await createProgram(CHECKOUT, FOLDER, LABEL)) : [];
