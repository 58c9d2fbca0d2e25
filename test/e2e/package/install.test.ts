/** The commands of docs/start/installation.md, with real package managers. They need the npm registry. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, describe, expect, it } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { pack } from "../../../scripts/package.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { isLong } from "../../support/seed.ts";
import { expectRefundToSurviveKill, shell } from "./starter-project.ts";

const yarn = "npx --yes yarn@1";
const pnpm = "npx --yes pnpm@10";

describe.runIf(isLong)("installs and runs a cluster from an empty folder", { timeout: 900_000 }, () => {
  beforeAll(async () => expect((await buildIfNeeded()).ok).toBe(true), 240_000);

  it.each<[string, RuntimeName, string]>([
    ["npm and git", "node", `npm install "git+file://${root}" && npx --no agentmatic init && npm install`],
    ["npm and the tarball", "node", 'npm install "$TARBALL" && npx --no agentmatic init && npm install'],
    ["pnpm", "node", `${pnpm} add "$TARBALL" && ${pnpm} exec agentmatic init && ${pnpm} install --no-frozen-lockfile`],
    [
      "Bun",
      "bun",
      'bun add "$TARBALL" && bun run agentmatic init && bun install && bun run worker -h && bun run cluster -h',
    ],
    [
      "Deno",
      "deno",
      `deno run -A "${root}/dist/bin/agentmatic.js" init && deno install && deno task worker -h && deno task cluster -h && deno task test`,
    ],
  ])("with %s", async (_, runtime, commands) => {
    const cwd = createProject(runtime === "deno" ? {} : { "package.json": "{}" });
    await shell(cwd, `TARBALL="${await pack(createProject())}"; ${commands}`);
    await expectRefundToSurviveKill(cwd, runtime);
  });
});

it("Deno runs the worker of an npm project, which still works on Node", async () => {
  const page = readFileSync(join(root, "docs/start/installation.md"), "utf8");
  const [, script] = /"worker:deno": "(.*)"/.exec(page)!;
  const cwd = createProject({
    "package.json": JSON.stringify({ type: "module", scripts: { "worker:deno": script } }),
    "agentmatic.config.ts": `import { workflow } from "agentmatic";
      import { createApp } from "agentmatic/app";
      export const app = createApp({ graphs: { greet: workflow("greet", async () => "hi") }, store: "sqlite:./runs.db" });`,
  });
  // This installs Deno if necessary.
  runtimes()[1]!.command([]);
  await shell(cwd, `npm install --no-audit --prefer-offline "${await pack(createProject())}"`);
  expect(await shell(cwd, "npm run worker:deno -- --migrate")).toContain("the sqlite store");
  await shell(cwd, "node agentmatic.config.ts");
}, 300_000);

it.runIf(isLong)(
  "under Yarn 1, the CLI starts and spans reach an application that pins an older OpenTelemetry API",
  async () => {
    const cwd = createProject({
      "package.json": "{}",
      "app.mjs": `import { trace, ProxyTracerProvider } from "@opentelemetry/api";
      import { entrypoint } from "agentmatic";
      import { startTelemetry } from "agentmatic/node";
      const startSpan = (name) => (console.log(name), new ProxyTracerProvider().getTracer("none").startSpan(name));
      trace.setGlobalTracerProvider({ getTracer: () => ({ startSpan }) });
      await startTelemetry();
      await entrypoint({ name: "one" }, async () => 1).invoke({});`,
    });
    const add = `${yarn} add --cache-folder .cache --registry "$(npm config get registry)"`;
    await shell(cwd, `${add} "agentmatic@file:${await pack(cwd)}" && node_modules/.bin/agentmatic serve --help`);
    expect(await shell(cwd, `${add} @opentelemetry/api@1.9.0 && node app.mjs`)).toContain("agentmatic.graph.run");
  },
  300_000,
);
