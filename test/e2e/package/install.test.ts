/** The commands of docs/tutorial/installation.md, with real package managers. They need the npm registry. */

import { globSync } from "node:fs";
import { beforeAll, describe, expect, it } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { pack } from "../../../scripts/package.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import type { RuntimeName } from "../../support/runtimes.ts";
import { isLong, sampled } from "../../support/seed.ts";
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
      'bun add "$TARBALL" && bun run agentmatic init && bun install && bun run worker -h && bun run dev -h',
    ],
    [
      "Deno",
      "deno",
      `deno run -A "${root}/dist/bin/agentmatic.js" init && deno install && deno task worker -h && deno task dev -h && deno task test`,
    ],
  ])("with %s", async (_, runtime, commands) => {
    const cwd = createProject(runtime === "deno" ? {} : { "package.json": "{}" });
    await shell(cwd, `TARBALL="${await pack(createProject())}"; ${commands}`);
    await expectRefundToSurviveKill(cwd, runtime);
  });
});

it.each(sampled(["@opentelemetry/api@1.9.0", ""]))(
  "Yarn 1 installs one OpenTelemetry API beside %j",
  async (own) => {
    const cwd = createProject({ "package.json": "{}" });
    const add = `${yarn} add --cache-folder .cache --registry "$(npm config get registry)"`;
    await shell(cwd, `${add} "agentmatic@file:${await pack(cwd)}" ${own} && node_modules/.bin/agentmatic serve --help`);
    expect(globSync("node_modules/**/@opentelemetry/api/package.json", { cwd })).toHaveLength(1);
  },
  300_000,
);
