// @isolate starts telemetry
/** Under a residency rule, the process's log gets the text of `ctx.log` only if its declared regions are inside the rule. */
import { expect, onTestFinished, test, vi } from "vitest";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { inApp } from "../../../support/in-app.ts";

test.each([
  ["eu", "Invalid rows"],
  ["eu-west-1", "Withheld under a residency rule"],
])("a run that is pinned to %s has its stored line, and the logger gets: %s", async (residency, expected) => {
  vi.stubEnv("AGENTMATIC_TELEMETRY_REGIONS", "eu-central-1");
  onTestFinished(() => void vi.unstubAllEnvs());
  const region = "eu-west-1";
  const logged: string[] = [];
  const logger = { log: (level: string, message: string) => level === "error" && logged.push(message) };
  const sync = workflow("sync", (_: number, ctx) => ctx.log.error("Invalid rows", { count: 3 }));
  const { graphs, runs } = await inApp({ sync }, new MemorySaver({ region }), undefined, { region, residency, logger });
  const run = await graphs.sync.submit(0);
  await run.result();
  expect((await runs.getLog({ runId: run.id })).lines).toMatchObject([
    { message: "Invalid rows", fields: { count: 3 } },
  ]);
  expect(logged).toEqual([expected]);
});
