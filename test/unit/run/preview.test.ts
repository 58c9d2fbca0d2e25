import { AsyncLocalStorage } from "node:async_hooks";
import { readFileSync } from "node:fs";
import { afterEach, expect, test, vi } from "vitest";
import { RunScope } from "../../../src/cluster/coordinator/recovery/run-scope.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { findPreview } from "../../../src/run/preview.ts";
import { decodeCatalog } from "../../../src/run/versions/graph-version-catalog.ts";
import { runSpecFromJson } from "../../../src/storage/checkpoint/codec/run-spec-json.ts";
import { outsideRequest } from "../../../src/util/outside-request.ts";
import { errorWith } from "../../support/error-matchers.ts";

afterEach(() => void vi.unstubAllEnvs().unstubAllGlobals());

test.each([
  ["deploy-preview", "https://deploy-preview-7--shop.netlify.app/", "deploy-preview-7"],
  ["branch-deploy", "https://staging.shop.example/", "deploy-1"],
  ["production", "https://main--shop.netlify.app/", undefined],
])("a Netlify function in the context %s at %s is the preview %s", (context, url, name) => {
  vi.stubGlobal("Netlify", { context: { deploy: { context, id: "deploy-1" }, url: new URL(url) } });
  expect(findPreview()?.name).toBe(name);
});

test("background work recognizes a Netlify preview, which only a request can see", async () => {
  const request = new AsyncLocalStorage<object>();
  vi.stubGlobal("Netlify", {
    get context() {
      return request.getStore() ?? null;
    },
  });
  const context = { deploy: { context: "deploy-preview", id: "deploy-1" } };
  expect(await request.run(context, () => outsideRequest(async () => findPreview()?.name))).toBe("deploy-1");
});

test.each([{ AGENTMATIC_PREVIEW: "false" }, { IS_PULL_REQUEST: "false" }, { HEROKU_APP_NAME: "shop" }])(
  "%j is no preview",
  (env) => {
    for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
    expect(findPreview()).toBeUndefined();
  },
);

test.each([
  ["postgres", "", {}, false],
  ["postgres", "IS_PULL_REQUEST", {}, true],
  ["postgres", "", { AGENTMATIC_PREVIEW: "false" }, true],
  ["postgres", "", { AGENTMATIC_BACKGROUND: "true" }, true],
  ["sqlite", "", {}, true],
])("on %s, if Deno shows only our settings and %j, a coordinator with %j starts: %s", (kind, listed, env, starts) => {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  const saver = Object.assign(new MemorySaver(), { kind });
  const isGranted = (variable: string) => variable.startsWith("AGENTMATIC_") || variable === listed;
  const querySync = ({ variable = "*" }) => ({ state: isGranted(variable) ? "granted" : "prompt" });
  vi.stubGlobal("Deno", { permissions: { querySync } });
  if (starts) expect(new RunScope(saver).preview).toBeUndefined();
  else expect(() => new RunScope(saver)).toThrow(errorWith("FailedPrecondition", { field: "AGENTMATIC_PREVIEW" }));
});

test("reads the stored marks of a preview", () => {
  const { spec, catalog } = JSON.parse(
    readFileSync(new URL("../../fixtures/documents/preview.json", import.meta.url), "utf8"),
  );
  const isIncluded = (name: string, stored: object) => {
    vi.stubEnv("AGENTMATIC_PREVIEW", name);
    return new RunScope(new MemorySaver()).includes(runSpecFromJson(stored, new Uint8Array()));
  };
  expect(["change", "other", ""].map((name) => isIncluded(name, spec))).toEqual([true, false, true]);
  // Release 0.7 stored no name.
  expect(["change", ""].map((name) => isIncluded(name, { ...spec, preview: true }))).toEqual([false, true]);
  const value = new TextEncoder().encode(JSON.stringify(catalog.value));
  expect(decodeCatalog({ ...catalog, value })).toMatchObject([{ version: "1", preview: true }]);
});
