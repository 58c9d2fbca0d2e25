import { afterEach, expect, test, vi } from "vitest";
import { findPreview } from "../../../src/run/preview.ts";

afterEach(() => void vi.unstubAllEnvs().unstubAllGlobals());

test.each([
  ["deploy-preview", "https://deploy-preview-7--shop.netlify.app/", "deploy-preview-7"],
  ["branch-deploy", "https://staging.shop.example/", "deploy-1"],
  ["production", "https://main--shop.netlify.app/", undefined],
])("a Netlify function in the context %s at %s is the preview %s", (context, url, name) => {
  vi.stubGlobal("Netlify", { context: { deploy: { context, id: "deploy-1" }, url: new URL(url) } });
  expect(findPreview()?.name).toBe(name);
});

test.each([{ AGENTMATIC_PREVIEW: "false" }, { IS_PULL_REQUEST: "false" }, { HEROKU_APP_NAME: "shop" }])(
  "%j is no preview",
  (env) => {
    for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
    expect(findPreview()).toBeUndefined();
  },
);
