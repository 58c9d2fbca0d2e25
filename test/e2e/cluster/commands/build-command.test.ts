/** Runs `agentmatic build` from the built package, on graphs that import the package by name. */

import { existsSync } from "node:fs";
import { mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { writeImportMap } from "../../../../bin/commands/packaging/deno-import-map.ts";
import { buildIfNeeded } from "../../../../scripts/build.ts";
import { run, start } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";
import { waitForWorker } from "../../../support/readiness.ts";
import { findBinary } from "../../../support/runtimes.ts";
import { requireTool } from "../../../support/tools.ts";
import { until } from "../../../support/wait.ts";
import { canIsolate } from "../support/virtual-network.ts";

const root = join(import.meta.dirname, "../../../..");
const buildTimeoutMs = 240_000;
const graphs = `
import { Annotation, START, StateGraph } from "agentmatic";
export const shout = new StateGraph({ text: Annotation<string>() })
  .addNode("shout", ({ text }) => ({ text: text.toUpperCase() }))
  .addEdge(START, "shout")
  .compile({ name: "shout" });
`;
let folder: string;

beforeAll(async () => {
  const built = await buildIfNeeded();
  expect(built.ok, built.output).toBe(true);
  folder = await mkdtemp(join(tmpdir(), "agentmatic-build-"));
  await mkdir(join(folder, "project", "node_modules"), { recursive: true });
  await symlink(root, join(folder, "project", "node_modules", "agentmatic"));
  await writeFile(join(folder, "project", "graphs.ts"), graphs);
}, buildTimeoutMs);

afterAll(() => rm(folder, { recursive: true, force: true }));

function agentmatic(...args: readonly string[]) {
  const bun = dirname(requireTool("runtimes", () => findBinary("bun")));
  return run(process.execPath, [join(root, "dist", "bin", "agentmatic.js"), ...args], {
    cwd: existsSync(join(folder, "project")) ? join(folder, "project") : folder,
    env: { PATH: [bun, process.env.PATH].join(delimiter) },
    timeoutMs: buildTimeoutMs,
  });
}

test(
  "builds a standalone executable that serves runs, with and without --processes",
  async () => {
    const built = await agentmatic("build", "./graphs.ts", "--executable", join(folder, "alone", "agents"));
    expect(built.code, built.output).toBe(0);
    expect(await readdir(join(folder, "alone"))).toEqual(["agents"]);
    expect((await readdir(join(folder, "project"))).sort()).toEqual(["graphs.ts", "node_modules"]);
    await rm(join(folder, "project"), { recursive: true });
    for (const extraFlags of [[], ["--processes", "1"]]) {
      const flags = ["--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0", "--store", `sqlite://${folder}/runs.db`];
      expect((await run(join(folder, "alone", "agents"), ["--migrate", ...flags])).code).toBe(0);
      await using worker = await start(join(folder, "alone", "agents"), [...flags, ...extraFlags]);
      const { address } = await waitForWorker(worker, { timeoutMs: 90_000 });
      const response = await fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ newRun: { graph: "shout", threadId: "t", input: { text: "hello" } } }),
      });
      expect(await response.json()).toMatchObject({ output: { text: "HELLO" } });
      worker.signal("SIGTERM");
      expect(await worker.exited, worker.output).toEqual({ code: 0, signal: null });
      expect(worker.output).not.toContain("liveness");
    }
  },
  buildTimeoutMs,
);

// `deno run` resolves imports like `deno compile`, which would download a runtime.
test("the import map for Deno executables resolves ordinary TypeScript", async () => {
  const cwd = createProject({
    "deno.json": '{ "imports": { "mapped": "./lib/one.ts" } }',
    "tsconfig.json": '{ "compilerOptions": { "paths": { "@/*": ["./lib/*"] } } }',
    "lib/one.ts": "export default 1;",
    "data.json": '{ "size": 1 }',
    "graphs.ts": `import a from "./lib/one"; import b from "./lib/one.js"; import c from "@/one"; import d from "mapped";
      import data, { size } from "./data.json"; console.log(String(a + b + c + d + data.size + size));`,
  });
  const importMap = await writeImportMap([join(cwd, "graphs.ts")], cwd, cwd);
  const deno = requireTool("runtimes", () => findBinary("deno"));
  expect((await run(deno, ["run", "--quiet", `--import-map=${importMap}`, "graphs.ts"], { cwd })).output).toBe("6\n");
});

test("gives the build tool a Dockerfile, build secrets and a context without credentials", async () => {
  const cwd = createProject({
    ...{ "package.json": "{}", "graphs.ts": "", ".env": "AGENTMATIC_TOKENS=access", access: "" },
    ...{ settings: "NPM_TOKEN=invented", ".npmrc": `_authToken=\${NPM_TOKEN}\n` },
  });
  const tool = join(createProject(), "tool");
  await writeFile(tool, `#!/bin/sh\necho "$@"; cat "$3" "\${9#*src=}"; echo files: $(ls -A "\${10}")`, { mode: 0o755 });
  const flags = ["--image=agents:1", "--platform=linux/arm64", `--with=${tool}`, "--env-file=settings"];
  const { output } = await run(
    process.execPath,
    [join(root, "dist/bin/agentmatic.js"), "build", "graphs.ts", ...flags],
    { cwd },
  );
  expect(output).toMatch(/--tag agents:1 --platform linux\/arm64 .*^FROM .*^_authToken=invented$/ms);
  expect(output).toContain("AGENTMATIC_TOKENS");
  expect(output).toContain("files: graphs.ts package.json\n");
  expect(existsSync(/--file (\S+)\/Dockerfile/.exec(output)![1]!)).toBe(false);
});

test.runIf(canIsolate)("the image's entry point and settings start a worker with the project's graphs", async () => {
  const app = join(folder, "app");
  const packages = join(app, "node_modules");
  await mkdir(join(packages, ".bin"), { recursive: true });
  await symlink(root, join(packages, "agentmatic"));
  await symlink(join(root, "dist", "bin", "agentmatic-worker.js"), join(packages, ".bin", "agentmatic-worker"));
  await writeFile(join(app, "graphs.ts"), graphs);
  await writeFile(join(app, "tokens"), "app as-long-as-a-token-has-to-be read,run,work\n");
  const file = (await readFile(join(root, "deploy/container/Containerfile"), "utf8")).replaceAll("/app", app);
  const [env, entry, command] = ["ENV", "ENTRYPOINT", "CMD"].map(
    (instruction) => new RegExp(`^${instruction} (.*)$`, "m").exec(file)?.[1] ?? "",
  );
  const args = [...JSON.parse(entry!), ...JSON.parse(command!)] as string[];
  // The image uses fixed ports, so the worker gets its own network namespace.
  await using worker = await start("unshare", ["-rn", "sh", "-c", `export ${env}; exec "$@"`, "sh", ...args], {
    env: {
      AGENTMATIC_STORE: "memory:",
      AGENTMATIC_TOKENS: join(app, "tokens"),
      PATH: [dirname(process.execPath), process.env.PATH].join(delimiter),
    },
  });
  expect(await waitForWorker(worker, { timeoutMs: 90_000 })).toMatchObject({
    address: "0.0.0.0:9090",
    metrics: "0.0.0.0:9091",
  });
});

test.runIf(canIsolate)(
  "exits on SIGTERM as PID 1 while the graphs are still loading",
  async () => {
    const module = join(folder, "loading.ts");
    // As in a container, the worker is PID 1, which ignores any signal that it has no handler for.
    await writeFile(module, 'process.kill(1, "SIGTERM"); setInterval(() => {}, 1_000); await new Promise(() => {});');
    const args = ["--listen", "127.0.0.1:0", "--store", "memory:", "--graphs", module];
    const command = [process.execPath, join(root, "dist", "bin", "agentmatic-worker.js"), ...args];
    await using container = await start("unshare", ["-rpf", "--kill-child", ...command]);
    await until(() => container.exitStatus !== undefined, { what: "the container to exit", timeoutMs: 30_000 });
    expect(container.exitStatus, container.output).toEqual({ code: 143, signal: null });
  },
  60_000,
);

test("reports a missing module or a directory in one line", async () => {
  expect(await agentmatic("build", ".")).toMatchObject({
    code: 2,
    output: expect.stringMatching(/^agentmatic: module:.* \. .*\n$/),
  });
  expect(await agentmatic("build", "./none.ts")).toMatchObject({
    code: 2,
    output: expect.stringMatching(/^agentmatic: module: .*none\.ts.*\n$/),
  });
});

test(
  "an executable embeds the graphs of langgraph.json, but not its env",
  async () => {
    const cwd = createProject({
      "langgraph.json": JSON.stringify({
        graphs: { count: "./agent.ts:graph" },
        env: { KEY: "not-for-the-executable" },
      }),
      "agent.ts": `import { Annotation, START, StateGraph } from "@langchain/langgraph";
      export const graph = new StateGraph(Annotation.Root({ n: Annotation() }))
        .addNode("add", ({ n }) => ({ n: n + 1 })).addEdge(START, "add");`,
    });
    await symlink(join(root, "node_modules"), join(cwd, "node_modules"));
    const executable = join(cwd, "agents");
    const built = await agentmatic("build", join(cwd, "langgraph.json"), "--executable", executable);
    expect(built.code, built.output).toBe(0);
    expect((await readFile(executable)).includes("not-for-the-executable")).toBe(false);
    await rm(join(cwd, "agent.ts"));
    await using worker = await start(executable, ["--listen", "0", "--store", "memory:"]);
    const { address } = await waitForWorker(worker, { timeoutMs: 90_000 });
    const response = await fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ newRun: { graph: "count", threadId: "t", input: { n: 1 } } }),
    });
    expect(await response.json()).toMatchObject({ output: { n: 2 } });
  },
  buildTimeoutMs,
);
