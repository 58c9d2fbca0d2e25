// @isolate redirects the imports of the AI SDK
// Repeats the tests of durable agents with the oldest supported version of `ai`.
import { realpathSync } from "node:fs";
import { registerHooks } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, it } from "vitest";
import { root } from "../../../support/imports.ts";
import { requirePackages } from "../../../support/tools.ts";
import { mockModel, say } from "./mock-model.ts";

const packageIn = (modules: string) => pathToFileURL(join(realpathSync(modules), "ai", "/")).href;
const [current, oldest] = [packageIn(join(root, "node_modules")), packageIn(requirePackages("ai-oldest"))];
registerHooks({
  resolve(specifier, context, next) {
    const resolved = next(specifier, context);
    return { ...resolved, url: resolved.url.replace(current, oldest) };
  },
});

it("runs on ai 7.1.1", async () => {
  const model = mockModel([[say("Hello")]]);
  await (await import("ai")).generateText({ model, prompt: "Hello" });
  expect(model.requests[0].headers["user-agent"]).toContain("ai/7.1.1");
});

await import("./differential.test.ts");
await import("./durable-agent.test.ts");
await import("./lost-responses.test.ts");
await import("./replay.test.ts");
await import("./settings.test.ts");
