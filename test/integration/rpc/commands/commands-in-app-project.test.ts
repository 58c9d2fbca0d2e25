/** The commands in a project whose configuration file exports an app. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { entrypoint } from "../../../../src/mod.ts";
import { bundled } from "../../../support/bundle.ts";
import { run } from "../../../support/process.ts";

const moduleUrl = (path: string) => JSON.stringify(new URL(`../../../../${path}`, import.meta.url));

/** Returns a function that runs a command in a project whose store, if `file` is given, has one thread of Mia's. */
async function createProject(options: object, file?: string, region = "") {
  const cwd = mkdtempSync(join(tmpdir(), "agentmatic app #"));
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  writeFileSync(
    join(cwd, "agentmatic.config.mjs"),
    `import { createApp } from ${moduleUrl("adapters/app/mod.ts")};
    import { entrypoint } from ${moduleUrl("src/mod.ts")};
    export const app = createApp({ graphs: { echo: entrypoint("echo", (text) => text) }, ...${JSON.stringify(options)} });`,
  );
  if (file) {
    await using checkpointer = new SqliteSaver({ path: join(cwd, file), region });
    await checkpointer.setup();
    await entrypoint({ name: "echo", checkpointer, region }, (text: string) => text).invoke("Hi", {
      threadId: "a",
      user: "mia",
    });
  }
  return (...args: string[]) => run(process.execPath, [bundled("bin/agentmatic.ts"), "--json", ...args], { cwd });
}

test.each([
  ["its `store` option", { store: "sqlite:./own.db" }, "own.db"],
  ["the default file", {}, "agentmatic.db"],
])("erase finds the app's store in %s", async (_, options, file) => {
  const { output } = await (await createProject(options, file))("erase", "--user", "mia", "--dry-run");
  expect(output).toContain('"threads":1');
});

test("a default file that does not exist is no store", async () => {
  const { output } = await (await createProject({}))("erase", "--user", "mia", "--dry-run");
  expect(output).toContain("--store is required");
});

test("doctor fails if the app's residency rule excludes its store", async () => {
  const command = await createProject({ region: "eu-west-1", residency: "eu" }, "agentmatic.db", "us-east-1");
  const { code, output } = await command("doctor", "--setup");
  expect(code, output).toBe(1);
  expect(output).toContain("the store is outside those regions");
});

test("doctor needs no worker for an app that executes its runs itself", async () => {
  const { code, output } = await (await createProject({ region: "eu-west-1" }, "agentmatic.db"))("doctor", "--setup");
  expect(code, output).toBe(0);
  expect(output).toContain("the app executes its runs itself");
  expect(output).toContain("this application is in eu-west-1");
});
