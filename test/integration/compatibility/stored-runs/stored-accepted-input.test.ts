/** A run that an asynchronous schema has accepted starts without asking that schema again. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test, vi } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { buildWelcome } from "../../../fixtures/accepted-input/welcome.ts";
import { inApp } from "../../../support/in-app.ts";
import { createProject } from "../../../support/project.ts";

test("a queued run gets the output that it was accepted with", async () => {
  const [isFree, gate] = [vi.fn(() => true), Promise.withResolvers<void>()];
  const { graphs } = await inApp({ welcome: buildWelcome(isFree, gate.promise) });
  await graphs.welcome.submit("first");
  const queued = await graphs.welcome.submit("ada");
  isFree.mockReturnValue(false);
  await expect(graphs.welcome.submit("bob")).rejects.toThrow("is taken");
  gate.resolve();
  expect(await queued.result()).toBe("sent to @ada");
});

test("so does one that version 0.7.0 has stored", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(
    path,
    gunzipSync(readFileSync(new URL("../../../fixtures/accepted-input/store.db.gz", import.meta.url))),
  );
  const isFree = vi.fn(() => false);
  await using app = createApp({ name: path, graphs: { welcome: buildWelcome(isFree) }, store: `sqlite://${path}` });
  await app.start();
  expect(await app.graphs.welcome.run("ada").result()).toBe("sent to @ada");
  expect(isFree).not.toHaveBeenCalled();
});
