/** A workflow's `runId` option, and the options of `ctx.submit` that identify a run and give it a context. */

import { describe, expect, it } from "vitest";
import { z } from "zod";
import { workflow } from "../../../../src/mod.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const input = z.object({ session: z.string(), note: z.string().optional() });

async function deploy(options: object = {}) {
  const deployment = createDeployment();
  const sent: unknown[] = [];
  const receipt = workflow({ name: "receipt", input, runId: (e) => e.session, ...options }, async ({ note }, ctx) => {
    await ctx.task("send", () => sent.push(note));
    if (note === "fail") throw new Error("failed");
    return [ctx.tenant, ctx.context];
  });
  const paid = workflow("paid", ([data, own]: [z.input<typeof input>, object?], ctx) => ctx.submit(receipt, data, own));
  const app = await deployment.start({ receipt, paid });
  const submitFromJob = async (data: z.input<typeof input>, own: object = {}) =>
    await deployment.ports.settle(
      (await app.graphs.paid.submit([data, own], { tenant: "acme", context: { a: 1 } })).result(),
    );
  return { ...deployment, app, sent, submitFromJob };
}

describe("runId", () => {
  it.each([{}, { key: () => "all", whenBusy: "interrupt" }])(
    "gives every entrance the first input's run (%j)",
    async (options) => {
      const { app, ports, sent, submitFromJob } = await deploy(options);
      const first = await ports.settle(
        app.graphs.receipt.submit({ session: "s", note: "first" }, { tenant: "acme", user: "ada" }),
      );
      const data = { session: "s", note: "changed" };
      const again = await ports.settle(app.graphs.receipt.submit(data, { tenant: "acme", user: "bo", delayMs: 5 }));
      const request = { graph: "receipt", input: data };
      const viaApi = await ports.settle(app.runs.submit({ ...request, context: { tenant: "acme", user: "bo" } }));
      const viaToken = await ports.settle(scopeRunsToTenant(app.runs, "acme", ports.ids).submit(request));
      expect([again.id, viaApi.runId, `acme/${viaToken.runId}`, await submitFromJob(data)]).toEqual(
        Array(4).fill(first.id),
      );
      expect(viaApi.user).toBeUndefined();
      expect(await ports.settle(again.result())).toEqual(["acme", {}]);
      expect(sent).toEqual(["first"]);
    },
  );

  it("separates tenants and values, and stays with a failed run", async () => {
    const { app, ports, sent } = await deploy();
    const submit = (session: string, tenant?: string) =>
      app.graphs.receipt.submit({ session, note: "fail" }, tenant ? { tenant } : {});
    const runs = [await submit("s", "acme"), await submit("s", "other"), await submit("s"), await submit("t")];
    await ports.advance(1_000);
    expect(await (await submit("s")).get()).toMatchObject({ status: "failed" });
    expect([new Set(runs.map(({ id }) => id)).size, sent.length]).toEqual([4, 4]);
  });

  it("yields to a caller's own ID, which refuses another input", async () => {
    const { app, ports, sent, submitFromJob } = await deploy();
    await app.graphs.receipt.submit({ session: "s" }, { runId: "own", tenant: "acme" });
    expect(await submitFromJob({ session: "s" }, { runId: "own" })).toBe("own");
    expect(await submitFromJob({ session: "s" }, { runId: "second" })).toBe("second");
    const changed = { session: "s", note: "changed" };
    await expect(app.graphs.receipt.submit(changed, { runId: "own", tenant: "acme" })).rejects.toEqual(
      errorWith("AlreadyExists"),
    );
    await expect(submitFromJob(changed, { runId: "own" })).rejects.toThrow("own");
    await expect(submitFromJob(changed, { runId: "us::x" })).rejects.toThrow("zone");
    await ports.advance(1_000);
    expect(sent).toHaveLength(2);
  });

  it("refuses a value that would merge unrelated work", async () => {
    expect(() => workflow({ name: "w", runId: "x" as never }, () => {})).toThrow(invalidField("runId"));
    for (const value of ["", undefined]) {
      const { app } = await deploy({ runId: () => value });
      await expect(app.graphs.receipt.submit({ session: "s" })).rejects.toEqual(invalidField("runId"));
    }
  });

  it("refuses a signal, which may need a second run of the same work", async () => {
    const { app } = await deploy({ key: () => "all" });
    await expect(app.graphs.receipt.submit({ session: "s" }, { signal: ["go", 1] })).rejects.toEqual(
      invalidField("signal"),
    );
  });

  it("applies to a backend's URL client", async () => {
    const { app, ports, sent } = await deploy();
    const handler = app.handler({ access: "open" });
    const fetch = (url: string | URL | Request, init?: RequestInit) => handler(new Request(url, init));
    const remote = await connectGraph("receipt", { url: "http://localhost", fetch });
    const first = await ports.settle(remote.submit({ session: "s", note: "first" }, { tenant: "acme" }));
    const again = await ports.settle(app.graphs.receipt.submit({ session: "s" }, { tenant: "acme" }));
    expect([first.id, await ports.settle(first.result()), sent]).toEqual([again.id, ["acme", {}], ["first"]]);
  });

  it("refuses a schedule, whose input could run only once", async () => {
    await expect(deploy({ schedule: { cron: "* * * * *" } })).rejects.toEqual(invalidField("schedule"));
    const { app, start } = await deploy();
    const run = { graph: "receipt", input: { session: "s" } };
    for (const { runs } of [app, await start({ other: workflow("other", () => {}) })])
      for (const times of [{ cron: "* * * * *" }, { atMs: 1 }])
        await expect(runs.putSchedule({ scheduleId: "s", ...times, run })).rejects.toEqual(invalidField("run.graph"));
  });

  it("is not bypassed by a process without the code", async () => {
    const { start, ports } = await deploy();
    const other = await start({ other: workflow("other", () => {}) });
    const request = { graph: "receipt", input: { session: "s" } };
    await expect(ports.settle(other.runs.submit(request))).rejects.toEqual(invalidField("runId"));
  });
});

it("ctx.submit passes the context that it is given, and no other", async () => {
  const { app, ports, submitFromJob } = await deploy();
  const resultOf = async (session: string, own: object) =>
    await ports.settle(app.graphs.receipt.run(await submitFromJob({ session }, own)).result());
  expect(await resultOf("s", { tenant: "other", context: { b: 2 } })).toEqual(["other", { b: 2 }]);
  expect(await resultOf("t", {})).toEqual(["acme", {}]);
});
