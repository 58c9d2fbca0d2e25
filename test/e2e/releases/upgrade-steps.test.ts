/** Follows the changelog's upgrade steps, from the previous release's npm package to this one's build, while runs wait. */
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { region } from "../../integration/compatibility/sample-app.ts";
import { rawStores } from "../../integration/compatibility/store-dumps.ts";
import { root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { previousRelease, unpackRelease } from "../../support/releases.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";

const timeoutMs = 90_000;
const keyList = `k1:${Buffer.alloc(32, 1).toString("base64")}`;
const otherKeyList = `k2:${Buffer.alloc(32, 2).toString("base64")}`;
const refusal = (text: string) => ({ code: 1, output: expect.stringContaining(text) });
const success = (text = "") => ({ code: 0, output: expect.stringContaining(text) });

test.each(sampled(Object.keys(rawStores), 1, 3))(
  "an encrypted and pinned app on %s finishes its runs after the upgrade",
  // The first run builds the previous release.
  { timeout: 480_000 },
  async (kind) => {
    const [dryRun = "", migration = "", check = "", ...others] = readUpgradeCommands();
    expect(others).toEqual([]);
    await using cleanup = new AsyncDisposableStack();
    const store = await rawStores[kind]!(cleanup);
    const folder = createProject({ effects: "" });
    const location = { AGENTMATIC_REGION: region, AGENTMATIC_STORE_REGION: region };
    const env = { ...store.env, ...location, AGENTMATIC_ENCRYPTION_KEYS: keyList, FOLDER: folder };
    const effects = () => readFileSync(join(folder, "effects"), "utf8").trim().split("\n");
    await using old = await start(process.execPath, ["backend.ts", "begin"], {
      cwd: createShop(unpackRelease(previousRelease)),
      env: { ...env, LABEL: "old" },
    });
    await old.line(/^serving$/, { timeoutMs });
    await until(() => effects().includes("task: pack on old"), { what: () => `the task: ${old.output}`, timeoutMs });

    // 1. Install the new release.
    expect(await buildIfNeeded()).toMatchObject({ ok: true });
    const cwd = createShop(root);
    const node = (args: readonly string[], change = {}) =>
      run(process.execPath, args, { cwd, env: { ...env, LABEL: "new", ...change }, timeoutMs });
    const command = (line: string, change = {}) => {
      const [program, ...args] = line.split(" ");
      return node([`node_modules/agentmatic/dist/bin/${program}.js`, ...args], change);
    };

    // 2. Only the dry run works while the old release serves.
    expect(await command(dryRun)).toMatchObject(success("would take"));
    expect(await node(["backend.ts"])).toMatchObject(refusal("--migrate --stopped"));
    expect(await command("agentmatic-worker --migrate")).toMatchObject(refusal("--migrate --stopped"));
    expect(await command(migration)).toMatchObject(refusal("still in use"));

    // 3. Stop every process.
    writeFileSync(join(folder, "stopping"), "");
    await old.line(/^asleep$/, { timeoutMs });
    await old.kill();

    // 4. Back up the store.
    const backup = await store.dump();

    // 5. Migrate. With wrong settings, the command changes nothing.
    for (const [change, text] of [
      [{ AGENTMATIC_ENCRYPTION_KEYS: undefined }, "AGENTMATIC_ENCRYPTION_KEYS"],
      [{ AGENTMATIC_ENCRYPTION_KEYS: otherKeyList }, "encryption key k1"],
      [{ AGENTMATIC_REGION: "us-east-1" }, `from ${region}`],
      [{ AGENTMATIC_PREVIEW: "change" }, "preview"],
    ] as const)
      expect(await command(migration, change)).toMatchObject(refusal(text));
    expect(await command(dryRun)).toMatchObject(success("would take"));
    expect(await store.dump()).toEqual(backup);
    expect(await command(migration)).toMatchObject(success());
    expect(await command("agentmatic-worker --migrate")).toMatchObject(success());

    // 6. Check the waiting runs.
    expect(await command(check)).toMatchObject(success("same wait"));

    // 7. Start the new release. Only the task that the stop has cut off runs again.
    writeFileSync(join(folder, "upgraded"), "");
    expect(await node(["backend.ts"])).toMatchObject(
      success("results: packed, awake, approved, by card, printed, next"),
    );
    expect(effects().sort()).toEqual(
      [
        ...["task", "sleep", "question", "signal", "child"].flatMap((id) => [
          `${id}: charge on old`,
          `${id}: ship on new`,
        ]),
        ...["task: pack on old", "task: pack on new", "key: charge on new", "key: ship on new"],
      ].sort(),
    );
    expect(effects().indexOf("key: charge on new")).toBeGreaterThan(effects().indexOf("signal: ship on new"));
  },
);

/** Returns the commands in the changelog's first numbered list, in their order. */
function readUpgradeCommands(): string[] {
  const [steps] = /^1\. .*?\n\n/ms.exec(readFileSync(join(root, "CHANGELOG.md"), "utf8"))!;
  return steps.match(/(?<=`)agentmatic[ -][^`]+(?=`)/g) ?? [];
}

/** Creates a project with the files of `shop`, in which `packageFolder` is installed as agentmatic. */
function createShop(packageFolder: string): string {
  const project = createProject({ "package.json": '{ "type": "module" }' });
  cpSync(join(import.meta.dirname, "shop"), project, { recursive: true });
  mkdirSync(join(project, "node_modules"));
  symlinkSync(packageFolder, join(project, "node_modules", "agentmatic"));
  return project;
}
