/** Verifies the minimal Deno permissions listed in docs/deploy/workers.md. */
import { realpathSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { type Runtime, runtimes } from "../../support/runtimes.ts";
import { until } from "../../support/wait.ts";
import { Cluster, type StoreKind } from "../cluster/support/cluster.ts";
import { cleanVerdict } from "../cluster/support/durability-checker.ts";
import { startRelay } from "../cluster/support/load-generator.ts";

const root = join(import.meta.dirname, "../../..");
const deno = runtimes().find(({ name }) => name === "deno")!;

test.each<[StoreKind, (folder: string) => readonly string[]]>([
  ["sqlite", (folder) => [`--allow-read=${root},${folder}`, `--allow-write=${folder}`]],
  // Write access is needed only for the tests' execution log.
  ["postgres", (folder) => [`--allow-read=${root}`, `--allow-write=${folder}/execution-log`]],
  ["redis", (folder) => [`--allow-read=${root}`, `--allow-write=${folder}/execution-log`]],
  ["s3", (folder) => [`--allow-read=${root}`, `--allow-write=${folder}/execution-log`, "--allow-sys=osRelease"]],
])("a worker runs on %s with the documented permissions", async (kind, files) => {
  await using cluster = await Cluster.open(kind);
  const permissions = ["--no-prompt", "--allow-net", "--allow-env", ...files(cluster.folder)];
  const runtime: Runtime = {
    name: "deno",
    command: (args) => {
      const { cmd, args: all } = deno.command(args);
      return { cmd, args: all.flatMap((arg) => (arg === "--allow-all" ? permissions : [arg])) };
    },
  };
  const worker = await cluster.startWorker({ runtime });
  const coordinator = cluster.coordinator([worker.address]);
  await cluster.ready(coordinator, 1);
  const run = await startRelay(cluster, coordinator, "r0", { rounds: 2, width: 2, ms: 5 });
  await run.end;
  expect(worker.child.output).not.toContain("NotCapable");
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
});

test.each<[string, StoreKind, RegExp]>([
  ["net", "sqlite", /Requires net access/],
  ["env", "sqlite", /Requires env access/],
  ["read", "sqlite", /Requires read access/],
  ["write", "sqlite", /Requires write access/],
  ["sys", "s3", /NotCapable/],
])("a worker requires --allow-%s", async (name, kind, expectedError) => {
  await using cluster = await Cluster.open(kind);
  const { folder, url } = cluster;
  const all = [`--allow-read=${root},${folder}`, `--allow-write=${folder}`, "--allow-sys=osRelease"];
  const granted = ["--allow-net", "--allow-env", ...all].filter((flag) => !flag.startsWith(`--allow-${name}`));
  const { cmd } = deno.command([]);
  const worker = join(root, "bin", "agentmatic-worker.ts");
  const graphs = join(root, "test", "fixtures", "graphs.ts");
  const args = ["--listen", "127.0.0.1:0", "--graphs", graphs, "--store", url];
  const child = await start(cmd, ["run", "--quiet", "--no-prompt", ...granted, worker, ...args]);
  await until(() => expectedError.test(child.output), { what: `the ${name} permission error`, timeoutMs: 30_000 });
  await child.kill();
});

test.each([
  ["serve", ["agentmatic.ts", "serve", "--workers", "1"]],
  ["--processes", ["agentmatic-worker.ts", "--processes", "2", "--graphs"]],
])("the workers of %s have exactly their parent's permissions", async (_, [program, ...args]) => {
  const folder = createProject({
    "graphs.ts": `export * from ${JSON.stringify(join(root, "test/fixtures/graphs.ts"))};
      const write = (path) => Deno.permissions.querySync({ name: "write", path: import.meta.dirname + path }).state;
      if (Deno.ppid !== ${process.pid}) console.error("write:", write("/a"), write("/no go"), write("/.."));`,
  });
  // Deno starts workers by its real path.
  const cmd = realpathSync(deno.command([]).cmd);
  const flags = ["-RES", "--allow-net=127.0.0.1", `--allow-run=${cmd}`, `-W=${folder}`, `--deny-write=${folder}/no go`];
  const settings = [join(folder, "graphs.ts"), "--listen", "127.0.0.1:0", "--store", `sqlite:${folder}/runs.db`];
  await using child = await start(cmd, ["run", ...flags, join(root, "bin", program!), ...args, ...settings]);
  await child.line(/listening on/, { timeoutMs: 90_000 });
  expect(new Set(child.output.match(/write: .*/g))).toEqual(new Set(["write: granted denied prompt"]));
});

test("a graph runs without permission to read the environment", async () => {
  const folder = createProject({
    "main.ts": `import { entrypoint, MemorySaver, raceWaits } from ${JSON.stringify(join(root, "src/mod.ts"))};
      const graph = entrypoint({ name: "double", checkpointer: new MemorySaver() }, async (n, ctx) => {
        await ctx.store.put(["numbers"], "last", { n });
        await raceWaits(ctx, { nap: { sleep: 1 } });
        return 2 * n;
      });
      console.log("result", await graph.invoke(21, { threadId: "t" }));`,
  });
  const flags = ["--no-prompt", `--config=${join(root, "deno.json")}`];
  await using child = await start(deno.command([]).cmd, ["run", ...flags, join(folder, "main.ts")]);
  await until(() => child.exitStatus, { what: "the exit", timeoutMs: 60_000 });
  expect(child.output).toMatch(/result .*42/);
});
