import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, expect, it, onTestFinished } from "vitest";
import { defaultTemplate, createProject as initProject } from "../../../bin/init/create-project.ts";
import { toolchains } from "../../../bin/init/toolchains.ts";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { ModelServer } from "../../support/agents/model-server.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { runtimes } from "../../support/runtimes.ts";
import { sampled } from "../../support/seed.ts";
import { configure, expectRefundToSurviveKill, init, shell, startBackend, userEnv } from "./starter-project.ts";

const timeoutMs = 240_000;

beforeAll(async () => {
  const built = await buildIfNeeded();
  expect(built.ok, built.output).toBe(true);
}, timeoutMs);

it.each(runtimes())(
  "a new $name project passes its test and serves its agent",
  async (runtime) => {
    const cwd = await init(runtime);
    // The tutorial leaves this in .env.
    configure(cwd, "REFUND_DELAY_MS=600000");
    expect(await shell(cwd, `${toolchains[runtime.name].run} test`)).toMatch(/pass 3|3 pass/);
    const post = await startBackend(cwd, runtime.name);
    expect(await post("messages", { text: "Refund order 7" })).toMatchObject({ approvals: [{ tool: "refund" }] });
  },
  timeoutMs,
);

it(
  "a new EU project passes its test, serves its agent, and refuses a provider that is not declared",
  async () => {
    // Bun also applies .env to tests.
    const cwd = await init(runtimes()[2]!, "--region", "eu-central-1");
    expect(await shell(cwd, "bun test")).toContain("3 pass");
    const post = await startBackend(cwd, "bun");
    expect(await post("messages", { text: "Refund order 7" })).toMatchObject({ approvals: [{ tool: "refund" }] });
    await using provider = await ModelServer.listen([]);
    configure(cwd, "MODEL=any", "OPENAI_API_KEY=test", `OPENAI_BASE_URL=${provider.url}`);
    const postToProvider = await startBackend(cwd, "bun");
    expect(await postToProvider("messages", { text: "Hi" })).toEqual({ error: expect.stringContaining("residency") });
  },
  timeoutMs,
);

it.each(sampled(runtimes()))(
  "the backend of a new $name project honours a setting in YAML form, and reports a misspelled one",
  async (runtime) => {
    const cwd = await init(runtime);
    writeFileSync(join(cwd, ".env"), "AGENTMATIC_OUTBOUND_GUARD: pinned\nAGENTMATIC_MEMORY_SCOP=user\n");
    await using provider = await ModelServer.listen([]);
    const source = `await fetch("${provider.url}").catch(({ code }) => console.log(code));`;
    writeFileSync(join(cwd, "src/server.ts"), source);
    const output = await shell(cwd, toolchains[runtime.name].scripts.start!);
    expect(output).toContain("did you mean AGENTMATIC_MEMORY_SCOPE");
    expect(output).toContain("ResidencyViolation");
  },
  timeoutMs,
);

it.each(sampled(runtimes()))(
  "a new $name project survives a kill on EU workers",
  async (runtime) => {
    await expectRefundToSurviveKill(await init(runtime), runtime.name);
  },
  timeoutMs,
);

it(
  "a new project type-checks, and calls a real provider after an edit of .env",
  async () => {
    const cwd = await init(runtimes()[0]!);
    await shell(cwd, "tsc -p .");
    await using provider = await ModelServer.listen([{ text: "Hello from the provider." }]);
    configure(cwd, "MODEL=any", "OPENAI_API_KEY=test", `OPENAI_BASE_URL=${provider.url}`);
    const post = await startBackend(cwd, "node");
    expect(await post("messages", { text: "Hi" })).toMatchObject({ text: "Hello from the provider." });
  },
  timeoutMs,
);

it.each(sampled(runtimes()))(
  "the command that dev suggests works in the shell of a new $name project",
  async (runtime) => {
    const cwd = await init(runtime);
    // This imitates the package manager, because not every shell that it starts passes on SIGTERM.
    const { run, scripts } = toolchains[runtime.name];
    const script = `PATH="node_modules/.bin:$PATH" exec ${scripts.cluster} --listen ${await freePort()} --workers 1`;
    const env = { ...userEnv(), npm_config_user_agent: `${run.split(" ")[0]}/1.0.0` };
    const dev = await start("sh", ["-c", script], { cwd, env });
    onTestFinished(async () => void (await dev.stop(30_000)));
    const [, command] = await dev.line(/^try: (.*)/, { timeoutMs });
    expect(await shell(cwd, command!)).toContain("succeeded");
  },
  timeoutMs,
);

it("keeps existing settings", () => {
  const cwd = createProject({ ".env": "KEY=1", ".gitignore": "mine", "package.json": '{"scripts":{"dev":"mine"}}' });
  const read = (name: string) => readFileSync(join(cwd, name), "utf8");
  expect(initProject(cwd, "node")).toEqual([".env"]);
  expect(read(".env")).toBe("KEY=1");
  expect(read(".gitignore").split("\n")).toEqual(expect.arrayContaining(["mine", ".env"]));
  expect(JSON.parse(read("package.json")).scripts).toMatchObject({ dev: "mine", worker: "agentmatic-worker" });
});

it("does not rely on npm in a project from pnpm init, where npm refuses to run", () => {
  const devEngines = { packageManager: { name: "pnpm", version: "^12.0.0" } };
  const cwd = createProject({ "package.json": JSON.stringify({ type: "module", devEngines }) });
  initProject(cwd, "node");
  const read = (name: string) => readFileSync(join(cwd, name), "utf8");
  expect(read("README.md")).toContain("pnpm install");
  expect(read("Dockerfile")).toMatch(/npx --yes --prefix .* pnpm install/);
  expect(read("compose.yaml")).toContain('entrypoint: "node --run"');
});

it("leaves out the chat in a project that has its own page", () => {
  expect(defaultTemplate(createProject({ "public/index.html": "mine" }), "node")).toBe("api");
  expect(defaultTemplate(createProject({ "README.md": "mine" }), "node")).toBe("chat");
});

it("writes nothing if a file would be overwritten", () => {
  const cwd = createProject({ "compose.yaml": "mine" });
  expect(() => initProject(cwd, "node")).toThrow(expect.objectContaining({ code: "AlreadyExists" }));
  expect(readdirSync(cwd)).toEqual(["compose.yaml"]);
});

it(
  "vendors the console, and keeps the build in git in a project that ignores dist",
  async () => {
    const cwd = createProject({ ".gitignore": "dist\n" });
    initProject(cwd, "node");
    const page = "console/dist/index.html";
    expect(existsSync(join(cwd, "vendor/agentmatic", page))).toBe(existsSync(join(root, page)));
    await shell(cwd, "git init --quiet && git ls-files --others --ignored --exclude-standard vendor > ignored.txt");
    expect(readFileSync(join(cwd, "ignored.txt"), "utf8")).toBe("");
  },
  timeoutMs,
);

it("leaves one vendored file to commit, which holds the whole package", async () => {
  const cwd = createProject({ ".gitignore": "*.tgz\n" });
  initProject(cwd, "node", { template: "chat" });
  const committed = await shell(cwd, "git init --quiet && git ls-files --others --exclude-standard vendor");
  expect(committed).toMatch(/^vendor\/agentmatic-\S+\.tgz\n$/);
  const { dependencies } = JSON.parse(readFileSync(join(cwd, "package.json"), "utf8"));
  expect(dependencies.agentmatic).toBe(`file:./${committed.trim()}`);
  await shell(
    cwd,
    "tar -xzf vendor/*.tgz && diff -r package vendor/agentmatic && test -x package/dist/bin/agentmatic.js",
  );
});

it(
  "an API-only project serves its agent and has no page",
  async () => {
    const cwd = await init(runtimes()[0]!, "--template", "api");
    expect(existsSync(join(cwd, "public"))).toBe(false);
    const post = await startBackend(cwd, "node");
    await post("messages", { text: "Refund order 7" });
    expect(await post("approval", { approved: true })).toEqual({ text: "Order 7 is refunded.", approvals: [] });
  },
  timeoutMs,
);

it(
  "an AI SDK project type-checks and passes its test",
  async () => {
    const cwd = await init(runtimes()[0]!, "--template", "ai-sdk");
    expect(await shell(cwd, "tsc -p . && npm test")).toContain("pass 3");
  },
  timeoutMs,
);
