/** `ctx.submit` starts one independent run. */

import { describe, expect, it } from "vitest";
import { z } from "zod";
import { type NestedSubmitOptions, workflow } from "../../../../src/mod.ts";
import { confineToTenant } from "../../../../src/run/api/confine-to-tenant.ts";
import { readVersionedDocument } from "../../../../src/run/store/document-scans-and-updates.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { checkCrashes } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

async function deploy(region?: string) {
  const deployment = createDeployment(region);
  const started: string[] = [];
  const digest = workflow({ name: "digest", input: z.string() }, async (text, ctx) => {
    await ctx.task("load", () => started.push(`${text} as ${ctx.user}`));
    await ctx.waitForSignal("send");
  });
  const nightly = workflow("nightly", async (requests: NestedSubmitOptions[], ctx) => {
    const ids = await Promise.all(
      requests.map((options, n) => ctx.submit(digest, `d${n}`, { id: `d${n}`, ...options })),
    );
    await ctx.sleep(1_000);
    ctx.interrupt(ids);
  });
  const app = await deployment.start({ digest, nightly });
  async function submit(requests: NestedSubmitOptions[], options = {}) {
    const run = await app.graphs.nightly.submit(requests, options);
    await deployment.ports.advance(5_000);
    return { run, ids: (await run.get()).interrupts[0]!.value as string[] };
  }
  return { ...deployment, app, started, submit };
}

describe("ctx.submit", () => {
  it("starts each run once, for its caller's owner unless it names another", async () => {
    const { app, submit, started } = await deploy();
    const requests = [{}, { user: "ada", metadata: { n: 1 } }, { user: null }, { tenant: "u" }, { delayMs: 60_000 }];
    const { run, ids } = await submit(requests, { user: "admin", tenant: "t" });
    expect(started.sort()).toEqual(["d0 as admin", "d1 as ada", "d2 as undefined", "d3 as undefined"]);
    expect(ids.map((id) => id.split("/")[0])).toEqual(["t", "t", "t", "u", "t"]);
    const view = await app.runs.get(ids[1]!);
    expect([view.metadata, view.parentRunId]).toEqual([{ n: 1 }, undefined]);
    expect(await app.runs.listChildren({ runId: run.id })).toMatchObject({ children: [], counts: { total: 0 } });
  });

  it("lists the runs that it has started, in pages, and says which are gone", async () => {
    const { app, submit, ports } = await deploy();
    const { run, ids } = await submit([{}, {}, { delayMs: 60_000 }]);
    await ports.settle(app.runs.cancel(ids[1]!));
    await ports.settle(app.runs.deleteThread({ threadId: ids[1]! }));
    const request = { runId: run.id, submitted: true, limit: 1 };
    const first = await app.runs.listChildren(request);
    expect(first).toMatchObject({
      counts: { total: 3, succeeded: 3 },
      children: [{ runId: ids[0], graph: "digest", status: "interrupted", run: { waiting: { signal: "send" } } }],
    });
    const rest = await app.runs.listChildren({ ...request, after: first.next, limit: 2 });
    expect(rest.children).toMatchObject([{ runId: ids[1], status: "accepted" }, { run: { runId: ids[2] } }]);
    expect(rest.next).toBeUndefined();
    await expect(app.runs.listChildren({ ...request, submitted: "yes" as never })).rejects.toEqual(
      errorWith("InvalidArgument"),
    );
  });

  it("lists a submission that joined a run under that run's ID, and a refused one with its reason", async () => {
    const deployment = createDeployment();
    const sync = workflow({ name: "sync", key: () => "k" }, (_: string, ctx) => ctx.waitForSignal("go"));
    const caller = workflow("caller", async (_: string, ctx) => {
      const runId = await ctx.submit(sync, "");
      await ctx.submit(sync, "", { whenBusy: "join" });
      await ctx.submit(sync, "", { whenBusy: "reject" }).catch(() => {});
      return runId;
    });
    const app = await deployment.start({ sync, caller });
    const run = await app.graphs.caller.submit("");
    const runId = await deployment.ports.settle(run.result());
    const { children } = await app.runs.listChildren({ runId: run.id, submitted: true });
    expect(children).toMatchObject([
      { runId },
      { runId },
      { runId: "", status: "failed", problem: expect.any(String) },
    ]);
  });

  it("hides from a tenant the runs that it has started for another", async () => {
    const { app, submit } = await deploy();
    const { run, ids } = await submit([{}, { tenant: "other" }], { tenant: "t" });
    const request = { runId: run.id, submitted: true };
    expect((await app.runs.listChildren(request)).children).toMatchObject([{ tenant: "t" }, { runId: ids[1] }]);
    const { children } = await confineToTenant(app.runs, "t").listChildren(request);
    expect(children).toMatchObject([{ run: { runId: ids[0] } }, { runId: "", status: "accepted" }]);
    expect(JSON.stringify(children)).not.toContain(ids[1]);
  });

  it("spares the run when its caller is cancelled or erased", async () => {
    const { app, submit, ports, openStore } = await deploy();
    const { run, ids } = await submit([{ user: "ada" }, { user: "bo" }], { user: "admin" });
    await ports.settle(run.cancel());
    for (const user of ["admin", "ada"]) await ports.settle(erase(openStore(), { user }, { ports, cancel: true }));
    await expect(app.runs.get(ids[0]!)).rejects.toEqual(errorWith("NotFound"));
    expect((await app.runs.get(ids[1]!)).status).toBe("interrupted");
  });

  it("starts another run for a caller that reuses an earlier one's ID", async () => {
    const { app, submit, ports, started } = await deploy();
    await ports.settle((await submit([{}], { runId: "n" })).run.cancel());
    await ports.settle(app.runs.deleteThread({ threadId: "n" }));
    await submit([{}], { runId: "n" });
    expect(started).toHaveLength(2);
  });

  it("passes on its caller's residency rule", async () => {
    const { submit, openStore } = await deploy("eu-west-1");
    const { ids } = await submit([{ user: null }], { residency: "eu-west-1" });
    expect((await openStore().getRun(ids[0]!))?.spec.residency).toEqual({ regions: ["eu-west-1"] });
  });

  it("stores its request in a format that release 0.6 leaves alone", async () => {
    const { submit, openStore } = await deploy();
    await submit([{}]);
    const segments = await openStore().listDocuments({ prefix: "child/", limit: 100 });
    const request = segments.find(({ value }) => new TextDecoder().decode(value).includes("submissionId"))!;
    const header = { ...request, value: request.value.subarray(0, request.value.indexOf(10)) };
    expect(() => readVersionedDocument(header, 1)).toThrow(errorWith("FailedPrecondition"));
  });

  it("throws what admission refuses", async () => {
    const { start, ports } = createDeployment();
    const [strict, unlisted] = [
      workflow({ name: "strict", input: z.string() }, () => 1),
      workflow("unlisted", () => 1),
    ];
    const careless = workflow("careless", (_: 0, ctx) => {
      const calls = [
        ctx.submit(unlisted, 0),
        ctx.submit(strict, 1 as never, { id: "input" }),
        ctx.submit(strict, "", { id: "option", threadId: "t" } as never),
      ];
      return Promise.all(calls.map((call) => call.catch((error) => error.code)));
    });
    const run = await (await start({ careless, strict })).graphs.careless.submit(0);
    expect(await ports.settle(run.result())).toEqual(["FailedPrecondition", "InvalidArgument", "InvalidArgument"]);
  });

  it("needs an app", async () => {
    const job = workflow("job", () => 1);
    const caller = workflow("caller", (_: 0, ctx) => ctx.submit(job, 0));
    await expect(caller.invoke(0)).rejects.toThrow(/ctx.submit needs an app/);
  });

  it("passes the crash check", async () => {
    const graph = workflow("countdown", async (n: number, ctx): Promise<void> => {
      if (n > 0) await ctx.submit(graph, n - 1);
    });
    await checkCrashes({ graph, input: 1 });
  });
});
