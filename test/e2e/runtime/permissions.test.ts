/** Verifies the minimal Deno permissions listed in docs/deploy/workers.md. */
import { realpathSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { startRecordingServer } from "../../support/network/recording-server.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { type Runtime, runtimes } from "../../support/runtimes.ts";
import { until } from "../../support/wait.ts";
import { Cluster, type StoreKind } from "../cluster/support/cluster.ts";
import { cleanVerdict } from "../cluster/support/durability-checker.ts";
import { startRelay } from "../cluster/support/load-generator.ts";

const root = join(import.meta.dirname, "../../..");
const settings = "AGENTMATIC_*,OTEL_*";
const deno = runtimes().find(({ name }) => name === "deno")!;

test.each<[StoreKind, (folder: string) => readonly string[]]>([
  ["sqlite", (folder) => [`--allow-read=${root},${folder}`, `--allow-write=${folder}`]],
  // Write access is needed only for the tests' execution log.
  ["postgres", (folder) => [`--allow-read=${root}`, `--allow-write=${folder}/execution-log`]],
  ["redis", (folder) => [`--allow-read=${root}`, `--allow-write=${folder}/execution-log`]],
  ["s3", (folder) => [`--allow-read=${root}`, `--allow-write=${folder}/execution-log`, "--allow-sys=osRelease"]],
])("a worker runs on %s with the documented permissions", async (kind, files) => {
  await using cluster = await Cluster.open(kind);
  const variables = { sqlite: "", redis: ",IS_PULL_REQUEST", postgres: ",IS_PULL_REQUEST,PG*" };
  const env = kind === "s3" ? "--allow-env" : `--allow-env=${settings}${variables[kind as keyof typeof variables]}`;
  const permissions = ["--no-prompt", "--allow-net", env, ...files(cluster.folder)];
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
  const relay = await startRelay(cluster, coordinator, "r0", { rounds: 2, width: 2, ms: 5 });
  await relay.end;
  expect(worker.child.output).not.toContain("NotCapable");
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
});

test.each<[string, StoreKind, RegExp]>([
  ["net", "sqlite", /Requires net access/],
  ["env", "sqlite", /--allow-env='AGENTMATIC_\*,OTEL_\*/],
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
  const options = [join(folder, "graphs.ts"), "--listen", "127.0.0.1:0", "--store", `sqlite:${folder}/runs.db`];
  await using child = await start(cmd, ["run", ...flags, join(root, "bin", program!), ...args, ...options]);
  await child.line(/listening on/, { timeoutMs: 90_000 });
  expect(new Set(child.output.match(/write: .*/g))).toEqual(new Set(["write: granted denied prompt"]));
});

test("a graph needs no permission but to read the settings", async () => {
  const folder = createProject({
    "main.ts": `import { entrypoint, MemorySaver, raceWaits } from ${JSON.stringify(join(root, "src/mod.ts"))};
      const graph = entrypoint({ name: "double", checkpointer: new MemorySaver() }, async (n, ctx) => {
        await ctx.store.put(["numbers"], "last", { n });
        await raceWaits(ctx, { nap: { sleep: 1 } });
        return 2 * n;
      });
      console.log("result", await graph.invoke(21, { threadId: "t" }));`,
  });
  const flags = ["--no-prompt", `--allow-env=${settings}`, `--config=${join(root, "deno.json")}`];
  await using child = await start(deno.command([]).cmd, ["run", ...flags, join(folder, "main.ts")]);
  await until(() => child.exitStatus, { what: "the exit", timeoutMs: 60_000 });
  expect(child.output).toMatch(/result .*42/);
});

describe("a residency rule in the environment", () => {
  const source = (path: string) => JSON.stringify(join(root, path));
  const define = `import { workflow } from ${source("src/mod.ts")};
    const send = workflow("send", (url, ctx) => ctx.task("post", () => fetch(url).then(() => "sent", (error) => error.code)));`;
  const programs = {
    "an app": `${define} import { createApp } from ${source("adapters/app/mod.ts")};
      await using app = createApp({ graphs: { send }, store: "sqlite:./runs.db?region=eu-west-1" });
      await app.start();
      console.log(await app.graphs.send.invoke(Deno.args[0], { threadId: "t" }));`,
    "a plain graph": `${define} console.log(await send.invoke(Deno.args[0]));`,
  };

  test.each<[keyof typeof programs, string, string]>([
    ["an app", `--allow-env=${settings}`, "ResidencyViolation"],
    ["a plain graph", `--allow-env=${settings}`, "ResidencyViolation"],
    ["an app", "--allow-env=OTEL_*,AGENTMATIC_REGION,AGENTMATIC_WORKERS", settings],
    ["an app", "--allow-env=AGENTMATIC_*", settings],
    ["an app", "--allow-env --deny-env=AGENTMATIC_MEMORY_SCOPE", settings],
    ["an app", "--allow-env --ignore-env=AGENTMATIC_ENCRYPTION_KEYS", settings],
    ["a plain graph", "--allow-env=OPENAI_API_KEY", settings],
    ["a plain graph", "--allow-env --ignore-env=AGENTMATIC_RESIDENCY", settings],
  ])("holds or stops %s with %s", async (program, flags, expected) => {
    await using undeclared = await startRecordingServer();
    const cwd = createProject({ "main.ts": programs[program] });
    const permissions = ["--no-prompt", "--allow-net=127.0.0.1", "-RW", ...flags.split(" ")];
    const args = ["run", ...permissions, `--config=${join(root, "deno.json")}`, "main.ts", undeclared.url];
    const env = { AGENTMATIC_RESIDENCY: "eu", AGENTMATIC_REGION: "eu-west-1", AGENTMATIC_TRUST_REGION: "true" };
    const { code, output } = await run(deno.command([]).cmd, args, { cwd, env, timeoutMs: 60_000 });
    expect(output).toContain(expected);
    expect(code).toBe(expected === settings ? 1 : 0);
    expect(undeclared.requests).toEqual([]);
  });
});

test.each<[string, string, Record<string, string>, string]>([
  ["on Lambda in the US", "", { AWS_REGION: "us-east-1" }, "Deno hides"],
  ["on Lambda in the US", ",AWS_LAMBDA_FUNCTION_NAME", { AWS_REGION: "us-east-1" }, "Deno hides"],
  ["on Lambda in the EU", ",AWS_LAMBDA_FUNCTION_NAME,AWS_REGION", { AWS_REGION: "eu-central-1" }, "executed"],
])(
  "an app %s that may read the settings%s executes only what its region allows",
  async (_, more, location, expected) => {
    const cwd = createProject({
      "main.ts": `import { workflow } from ${JSON.stringify(join(root, "src/mod.ts"))};
      import { createApp } from ${JSON.stringify(join(root, "adapters/app/mod.ts"))};
      const free = workflow("free", () => "executed");
      const bound = workflow({ name: "bound", residency: "eu" }, () => "executed");
      await using app = createApp({ graphs: { free, bound }, store: "sqlite:./runs.db?region=eu-west-1" });
      await app.start();
      for (const [name, graph] of Object.entries(app.graphs))
        console.log(name + ":", await graph.invoke(0, { threadId: name }).catch((error) => error.message));`,
    });
    const flags = ["--no-prompt", "-RW", `--allow-env=${settings}${more}`, `--config=${join(root, "deno.json")}`];
    const env = { AGENTMATIC_REGION: "eu-west-1", AWS_LAMBDA_FUNCTION_NAME: "shop", ...location };
    const { output } = await run(deno.command([]).cmd, ["run", ...flags, "main.ts"], { cwd, env, timeoutMs: 60_000 });
    expect(output).toContain("free: executed");
    expect(/^bound: .*/m.exec(output)?.[0]).toContain(expected);
  },
);
