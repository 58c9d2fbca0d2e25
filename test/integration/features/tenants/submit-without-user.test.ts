import { expect, test } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

async function setup(options: { user?: null }) {
  const { ports, start, openStore } = createDeployment("eu-west-1");
  const digest = workflow("digest", (_: string, ctx) => ctx.sleep(3_600_000, { id: "window" }));
  const post = workflow(
    "post",
    (team: string, ctx): Promise<string> =>
      ctx.task("notify", async () => {
        const run = await app.graphs.digest.submit(team, { runId: "digest", ...options });
        await run.signal("notice", "published");
        return run.id;
      }),
  );
  const app = await start({ digest, post });
  const postAs = (user: string) =>
    ports.settle(
      app.graphs.post.submit("sales", { tenant: "acme", user, residency: "eu" }).then((run) => run.result()),
    );
  return { app, ports, postAs, store: openStore() };
}

test("user: null in a task starts a run that keeps the caller's tenant and residency, and that its users share", async () => {
  const { postAs, store } = await setup({ user: null });
  expect([await postAs("ada"), await postAs("bob")]).toEqual(["digest", "digest"]);
  const { spec } = (await store.getRun("digest"))!;
  expect(spec).toMatchObject({ tenant: "acme", residency: expect.anything() });
  expect(spec.user).toBeUndefined();
});

test("the error for a run of another user names user: null if the call has inherited its user", async () => {
  const { postAs, app, ports } = await setup({});
  await postAs("ada");
  await expect(postAs("bob")).rejects.toThrow("user: null");
  const outside = app.graphs.digest.submit("sales", { runId: "digest", tenant: "acme", user: "bob", residency: "eu" });
  await expect(ports.settle(outside)).rejects.toEqual(errorWith("AlreadyExists"));
  await expect(outside).rejects.not.toThrow("user: null");
});

test("user: null outside a run means no user", async () => {
  const { app, ports, store } = await setup({});
  const run = await ports.settle(app.graphs.digest.submit("sales", { tenant: "acme", user: null }));
  expect((await store.getRun(run.id))!.spec).not.toHaveProperty("user");
});
