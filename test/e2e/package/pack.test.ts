import {
  copyFileSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { pack } from "../../../scripts/package.ts";
import { parseSource, root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { sampled } from "../../support/seed.ts";
import { requirePackages } from "../../support/tools.ts";
import { budgets, measureBundle, type Program, programs } from "./bundle-size.ts";

interface Manifest {
  exports: Record<string, unknown>;
  bin: Record<string, string>;
  dependencies: Record<string, string>;
  peerDependencies: Record<string, string>;
}

const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as Manifest;
const surface = JSON.parse(readFileSync(join(root, "test/e2e/package/exports.json"), "utf8")) as Record<
  string,
  string[]
>;
const consumer = join(root, "test/fixtures/consumer");
const compilers = [
  ["5.9", join(requirePackages("package"), "typescript-5/bin/tsc")],
  ["6", join(requirePackages("package"), "typescript-6/bin/tsc")],
  ["7", join(root, "node_modules/typescript/bin/tsc")],
] as const;
let project: string;
let installed: string;

// Like a user's project, this one has the packed package but none of its development dependencies.
beforeAll(async () => {
  const built = await buildIfNeeded();
  expect(built.ok, built.output).toBe(true);
  project = mkdtempSync(join(tmpdir(), "agentmatic-user-"));
  const unpacked = await run("tar", ["-xzf", await pack(project), "-C", project]);
  expect(unpacked.code, unpacked.output).toBe(0);
  installed = join(project, "node_modules", "agentmatic");
  for (const name of [
    ...Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies }),
    ...["@types/node", "zod"],
  ]) {
    mkdirSync(dirname(join(project, "node_modules", name)), { recursive: true });
    symlinkSync(join(root, "node_modules", name), join(project, "node_modules", name));
  }
  const moved = await run("mv", [join(project, "package"), installed]);
  expect(moved.code, moved.output).toBe(0);
  writeFileSync(join(project, "package.json"), JSON.stringify({ type: "module", dependencies: { agentmatic: "*" } }));
  writeFileSync(join(project, "deno.json"), JSON.stringify({ nodeModulesDir: "manual", lock: false }));
}, 240_000);

afterAll(() => rmSync(project, { recursive: true, force: true }));

describe("the packed package", () => {
  it("contains only the files meant for publication", () => {
    expect(readdirSync(installed).sort()).toEqual([
      "CHANGELOG.md",
      "LICENSE",
      "README.md",
      "SECURITY.md",
      "console",
      "deploy",
      "dist",
      "docs",
      "examples",
      "llms.txt",
      "package.json",
      "proto",
      "templates",
    ]);
    // npm would silently leave out a symbolic link.
    const chartFiles = (folder: string) => readdirSync(join(folder, "deploy/helm"), { recursive: true }).sort();
    expect(chartFiles(installed)).toEqual(chartFiles(root));
    expect(globSync("examples/*/*/*", { cwd: installed }).sort()).toEqual(
      globSync("examples/*/nodes/*", { cwd: root }).sort(),
    );
    expect(readdirSync(join(installed, "console"))).toEqual(["dist"]);
    expect(readdirSync(join(installed, "console", "dist")).sort()).toEqual(["assets", "index.html", "licences.md"]);
    expect(readdirSync(join(installed, "dist")).sort()).toEqual(["adapters", "bin", "src"]);
  });

  it("contains every page that llms.txt lists", () => {
    const pages = readFileSync(join(installed, "llms.txt"), "utf8").match(/(?<=\]\()[^)]+/g) ?? [];
    expect(pages).toContain("docs/reference/options.md");
    expect(pages.filter((page) => !existsSync(join(installed, page)))).toEqual([]);
  });

  it("contains every file that the pages for users link to", () => {
    const pages = globSync("{docs,examples}/**/*.md", { cwd: installed }).filter(
      (page) => !page.startsWith("docs/internals/"),
    );
    const targets = pages.flatMap((page) => {
      const links = readFileSync(join(installed, page), "utf8").match(/(?<=\]\()[^)#:]+(?=[)#])/g) ?? [];
      return links.map((link) => join(dirname(page), link));
    });
    expect(targets).toContain("examples/chat");
    expect(targets.filter((target) => !existsSync(join(installed, target)))).toEqual([]);
  });

  it.each(Object.entries(manifest.bin))("ships %s as an executable script", (_, path) => {
    const file = join(installed, path);
    expect(readFileSync(file, "utf8")).toMatch(/^#!\/usr\/bin\/env node\n/);
    expect(statSync(file).mode & 0o111).toBe(0o111);
  });

  it.each(sampled(compilers, 2))("type-checks in a consumer project with TypeScript %s", async (_, bin) => {
    for (const name of ["app.ts", "tsconfig.json"]) copyFileSync(join(consumer, name), join(project, name));
    const { code, output } = await run(process.execPath, [bin, "-p", project]);
    expect(output.split("\n").slice(0, 10).join("\n")).toBe("");
    expect(code).toBe(0);
  });

  it("type-checks a chat backend that has not installed the optional `ai`", async () => {
    const link = join(project, "node_modules", "ai");
    rmSync(link);
    onTestFinished(() => symlinkSync(join(root, "node_modules", "ai"), link));
    copyFileSync(join(consumer, "tsconfig.json"), join(project, "tsconfig.json"));
    writeFileSync(join(project, "app.ts"), 'export { chatHandler } from "agentmatic/ai-sdk";');
    expect(await run(process.execPath, [compilers[2][1], "-p", project])).toMatchObject({ code: 0, output: "" });
  });

  // Opening files dominates the package's import time.
  it("loads at most three files and lru-cache for the main entry", () => {
    const files = listStaticImports(join(installed, "dist", "src", "mod.js"));
    expect(files.filter((file) => !file.startsWith(installed))).toEqual(["lru-cache"]);
    expect(files.filter((file) => file.startsWith(installed)).length, files.join("\n")).toBeLessThanOrEqual(3);
  });

  it.each([
    ["adapters/app/mod.js", 60],
    ["bin/agentmatic.js", 18],
  ])("loads few files and no OpenTelemetry for %s", (entry, maxFiles) => {
    const files = listStaticImports(join(installed, "dist", entry));
    expect(files.filter((file) => /opentelemetry|node:https?$/.test(file))).toEqual([]);
    expect(files.filter((file) => file.startsWith(installed)).length, files.join("\n")).toBeLessThanOrEqual(maxFiles);
  });

  it.each(Object.keys(programs) as Program[])("bundles %s within its budget, without Node built-ins", async (what) => {
    const { totalBytes, startupBytes, builtins } = await measureBundle(project, programs[what]);
    const budget = budgets[what];
    expect(builtins).toEqual([]);
    expect(totalBytes, "the whole bundle; see `npm run sizes`").toBeLessThanOrEqual(budget.totalBytes);
    expect(startupBytes, "what it loads at startup").toBeLessThanOrEqual(budget.startupBytes ?? budget.totalBytes);
  });

  it("includes the licence of the bundled @noble/hashes", () => {
    const texts = globSync("dist/**/*.js", { cwd: installed }).map((file) =>
      readFileSync(join(installed, file), "utf8"),
    );
    const matching = texts.filter((text) => /\bsha256 = /.test(text));
    expect(matching).toHaveLength(1);
    expect(matching[0]).toMatch(/\/\*! @noble\/hashes\n.*MIT[\s\S]*Copyright \(c\) \d+ Paul Miller/);
  });

  it.each<[RuntimeName, (bin: string) => [cmd: string, ...args: string[]]]>([
    // npx runs the same file, but through a shell that does not forward signals.
    ["node", () => [join("node_modules", ".bin", "agentmatic-worker")]],
    ["deno", (bin) => [bin, "run", "--quiet", "--allow-all", "npm:agentmatic/worker"]],
    ["bun", (bin) => [bin, "x", "--bun", "--no-install", "agentmatic-worker"]],
  ])("provides a worker that %s can start by name", async (runtime, command) => {
    const bin = join(project, "node_modules", ".bin", "agentmatic-worker");
    mkdirSync(dirname(bin), { recursive: true });
    // Package managers create this link.
    if (!existsSync(bin)) symlinkSync(join(installed, manifest.bin["agentmatic-worker"]!), bin);
    writeFileSync(
      join(project, "graphs.js"),
      `import { Annotation, START, StateGraph } from "agentmatic";
       const graph = new StateGraph({ text: Annotation() }).addNode("shout", ({ text }) => ({ text: text + "!" }));
       export const echo = graph.addEdge(START, "shout").compile({ name: "echo" });`,
    );
    const [cmd, ...args] = command(
      runtimes()
        .find(({ name }) => name === runtime)!
        .command([]).cmd,
    );
    const env = { PATH: `${dirname(process.execPath)}:${process.env.PATH}` };
    const flags = ["--listen", "127.0.0.1:0", "--graphs", "./graphs.js", "--store", "memory:"];
    const worker = await start(cmd, [...args, ...flags], { cwd: project, env });
    const { address } = await waitForWorker(worker, { timeoutMs: 60_000 });
    const response = await fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ newRun: { graph: "echo", threadId: "t", input: { text: runtime } } }),
    });
    expect(await response.json()).toMatchObject({ output: { text: `${runtime}!` } });
    // bunx forwards the signal.
    worker.signal("SIGTERM");
    await worker.exited;
  });

  it("shares only OpenTelemetry's API with the application, so that any SDK version can be installed beside it", () => {
    // Yarn installs no peers, so the API is a dependency too.
    expect(Object.keys(manifest.dependencies).filter((name) => name.startsWith("@opentelemetry/"))).toEqual([
      "@opentelemetry/api",
    ]);
    expect(manifest.peerDependencies["@opentelemetry/api"]).toBe("^1.9.0");
  });

  it.each(runtimes())("exports telemetry over HTTP on $name, and warns that grpc is unsupported", async (runtime) => {
    const program = `import { once } from "node:events";
      import { createServer } from "node:http";
      import process from "node:process";
      import { trace } from "@opentelemetry/api";
      import { Annotation, START, StateGraph } from "agentmatic";
      import { startTelemetry } from "agentmatic/${runtime.name}";
      const collector = createServer((request, response) => {
        console.log(request.url, request.headers["content-type"]);
        request.resume().on("end", () => response.end());
      });
      await once(collector.listen(0, "127.0.0.1"), "listening");
      process.env.OTEL_EXPORTER_OTLP_ENDPOINT = "http://127.0.0.1:" + collector.address().port;
      process.env.OTEL_EXPORTER_OTLP_TRACES_PROTOCOL = "grpc";
      process.env.OTEL_EXPORTER_OTLP_METRICS_PROTOCOL = "http/json";
      const telemetry = await startTelemetry();
      telemetry.metrics.add("agentmatic_runs_total", 1, { status: "succeeded" });
      const node = async () => {
        await new Promise((resolve) => setTimeout(resolve));
        console.log("span is active:", trace.getActiveSpan()?.isRecording());
      };
      await new StateGraph({ a: Annotation() }).addNode("n", node).addEdge(START, "n").compile().invoke({});
      await telemetry.close();
      process.exit(0);`;
    writeFileSync(join(project, "telemetry.js"), program);
    const { cmd, args } = runtime.command([join(project, "telemetry.js")]);
    const { output } = await run(cmd, args, { cwd: project });
    expect(output).toContain("span is active: true");
    expect(output).toContain("/v1/traces application/x-protobuf");
    expect(output).toContain("/v1/metrics application/json");
    expect(output).toContain('"protocol":"grpc"');
  });

  it("maps stack traces to the TypeScript sources", async () => {
    const program = 'import { PostgresSaver } from "agentmatic/postgres"; new PostgresSaver({ connections: 0 });';
    const { output } = await run(process.execPath, ["--enable-source-maps", "-e", program], { cwd: project });
    expect(output).toMatch(/node_modules\/agentmatic\/adapters\/postgres\/options\.ts:\d+/);
  });

  it.each(runtimes())("lets $name import every entry point by name", async ({ name: runtime, command }) => {
    const entries = Object.keys(surface).filter((entry) => !isOtherRuntimeEntry(runtime, entry));
    const named = (entry: string): string => entry.replace(/^\./, "agentmatic");
    const imports = entries
      .map(named)
      .map((name) => `[${JSON.stringify(name)}, await import(${JSON.stringify(name)})]`);
    const program = `const entries = [${imports.join(", ")}];
for (const [name, module] of entries) console.log(name, Object.keys(module).sort().join(","));
process.exit(0);`;
    writeFileSync(join(project, "user.js"), `import process from "node:process";\n${program}\n`);
    const { cmd, args } = command([join(project, "user.js")]);
    const { code, output } = await run(cmd, args, { cwd: project });
    expect(code, output).toBe(0);
    expect(output.trim().split("\n")).toEqual(entries.map((entry) => `${named(entry)} ${surface[entry]?.join(",")}`));
  });
});

/** Lists the file and its transitive static imports. Packages appear by name. */
function listStaticImports(file: string, found: Set<string> = new Set()): string[] {
  if (found.has(file)) return [...found];
  found.add(file);
  for (const { specifier, kind } of file.startsWith("/") ? parseSource(file, readFileSync(file, "utf8")).imports : []) {
    if (kind === "value")
      listStaticImports(specifier.startsWith(".") ? join(dirname(file), specifier) : specifier, found);
  }
  return [...found];
}

// A runtime's own entry may use what only that runtime has.
function isOtherRuntimeEntry(runtime: string, entry: string): boolean {
  return ["./node", "./deno", "./bun"].includes(entry) && entry !== `./${runtime}`;
}
