/** What the body of a waiting run reads must never change, so the values below are fixed. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { type Workflow, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { invite } from "../../../fixtures/body-values/graph.ts";
import { defineInvite } from "../../../fixtures/salted-body-values/graph.ts";
import { defineInvite as defineTimedInvite } from "../../../fixtures/timer-delays/graph.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";

const createPorts = () => virtualPorts({ seed: 2, startAt: "2027-02-01T00:00:00.000Z" });

async function finishStoredRun<Output>(
  fixture: string,
  graph: Workflow<unknown, Output>,
  ports = createPorts(),
): Promise<unknown> {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures", fixture, "store.db.gz"))));
  const app = createApp({ graphs: { invite: graph }, store: `sqlite://${path}`, ports });
  await app.start();
  const run = app.graphs.invite.run("invite");
  await ports.settle(run.signal("close"));
  return await ports.settle(run.result()).finally(() => ports.settle(app.close()));
}

test("a run that version 0.8.0 left waiting gets the same times and random values", async () => {
  expect(await finishStoredRun("body-values", invite)).toEqual([
    ["2027-01-01T01:00:00.250Z", 0.7105105781608656, "216e0399-353a-4fec-8e55-febecbfccc94"],
    ["2027-01-01T01:00:00.500Z", 0.8610609740672698, "1f29b792-632e-49ac-aa57-e07cf78bbc22"],
    ["2027-01-01T02:00:00.000Z", 0.47846492672073815, "872fcf29-3a43-4549-9f1d-5f90350a6d57"],
  ]);
});

const io = () => new Promise<void>((resolve) => setImmediate(resolve));

test("that run keeps the real clock after plain I/O", async () => {
  const reading = workflow("invite", async (_: unknown, ctx) => {
    await ctx.task("send", () => "sent");
    ctx.interrupt("Accepted?");
    await ctx.waitForSignal("close").then(io);
    return [[Date.now()]] as (string | number)[][];
  });
  const startMs = Date.now();
  const [[readMs]] = (await finishStoredRun("body-values", reading)) as [[number]];
  expect(readMs).toSatisfy((ms: number) => ms >= startMs && ms <= Date.now());
});

test("a run with salts and a reading of the clock gets the same times and random values", async () => {
  expect(await finishStoredRun("salted-body-values", defineInvite(io))).toEqual([
    ["2027-01-01T00:00:00.000Z", 0.6053415540118589, "4aa1d689-08fa-4a67-8fea-a349e0c816d9"],
    ["2027-01-01T00:00:00.500Z", 0.909140900430521, "f7fb5963-0252-4544-b61c-23d2459bcdd9"],
    ["2027-01-01T01:00:00.500Z", 0.34786207850747897, "b9f64202-d205-4e26-adfa-0d28081d6ea6"],
  ]);
});

test("its counts of UUIDs halt code that draws more", async () => {
  const halt = { details: { reason: "replay-uuids-shifted" } };
  await expect(finishStoredRun("salted-body-values", defineInvite(io, true))).rejects.toMatchObject(halt);
});

test.each([
  { timeoutMs: 60_000, firesEarly: false },
  { timeoutMs: 70_000, firesEarly: true },
])(
  "a run that has stored a timer's delay of 60000 ms fires only another early: %j",
  async ({ timeoutMs, firesEarly }) => {
    const ports = createPorts();
    const graph = defineTimedInvite(timeoutMs, () => sleep(ports.timers, 1_000));
    expect(await finishStoredRun("timer-delays", graph, ports)).toBe(firesEarly);
  },
);
