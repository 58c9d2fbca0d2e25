import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { expect, it } from "vitest";
import { connectRuns } from "../../../adapters/cluster/mod.ts";
import { parseJson } from "../../../bin/commands/cluster/json-arguments.ts";
import { addressFromPort, explainForeignPort } from "../../../bin/settings/listen-address.ts";
import { parseFlags } from "../../../bin/worker-cli/flags.ts";
import { bundled } from "../../support/bundle.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { waitForDevServer, waitForReload, waitForWorker } from "../../support/readiness.ts";
import { runtimes } from "../../support/runtimes.ts";

const waitOptions = { timeoutMs: 60_000 };
const parse = (...args: string[]) => parseFlags(args, "1", () => {});
const graphModule = (body: string) => `
  import { Annotation, START, StateGraph } from ${JSON.stringify(bundled("src/mod.ts"))};
  export const g = new StateGraph({ text: Annotation() })
    .addNode("a", () => { ${body} }).addEdge(START, "a").compile({ name: "g" });`;

it("accepts -h, a bare port and Kubernetes sizes", () => {
  expect(parse("-h")).toBeUndefined();
  expect(parse("--listen", "80", "--max-memory", "2Gi")).toMatchObject({ listen: "127.0.0.1:80", maxMemory: 2 ** 31 });
});

it("binds PORT on all interfaces only with authentication", () => {
  expect(addressFromPort(parse()!, { PORT: "8080" })).toBe("127.0.0.1:8080");
  expect(addressFromPort(parse("--tokens", "file")!, { PORT: "8080" })).toBe("0.0.0.0:8080");
  expect(() => addressFromPort(parse()!, { PORT: "http" })).toThrow(
    expect.objectContaining({ code: "InvalidArgument" }),
  );
});

it("leaves the PORT of .env to a web application that has it", async () => {
  await using web = createServer().listen(0, "127.0.0.1");
  await once(web, "listening");
  const cwd = createProject({ ".env": `PORT=${(web.address() as AddressInfo).port}` });
  // Without graphs the worker exits before it binds the default port, which may be taken on this machine.
  for (const { command } of runtimes()) {
    const { cmd, args } = command([bundled("bin/agentmatic-worker.ts")]);
    expect((await run(cmd, args, { cwd, env: { PORT: undefined } })).output).toContain("ignoring PORT");
  }
  expect(await explainForeignPort(parse()!, { PORT: "/run/web.sock" })).toBeDefined();
  expect(await explainForeignPort(parse()!, { PORT: "0", AGENTMATIC_WORKERS: "127.0.0.1:9090" })).toBeDefined();
  expect(await explainForeignPort(parse()!, { PORT: "0" })).toBeUndefined();
});

it("registers, retires and lists graph versions", async () => {
  const cwd = createProject({ "graphs.mjs": graphModule(""), ".env": "AGENTMATIC_STORE=sqlite:./runs.db" });
  const graphs = (...args: string[]) =>
    run(process.execPath, [bundled("bin/agentmatic.ts"), "graphs", ...args], { cwd });
  await run(process.execPath, [bundled("bin/agentmatic-worker.ts"), "--migrate"], { cwd });
  expect(await graphs("register", "graphs.mjs")).toMatchObject({ code: 0 });
  expect(await graphs("retire", "g")).toMatchObject({ code: 0 });
  expect((await graphs("versions")).output).toMatch(/^g +h-\w+ +retired/m);
});

it("reads JSON from @file", () => {
  const folder = createProject({ "input.json": '\uFEFF{"a":1}\r\n' });
  expect(parseJson("--input", `@${folder}/input.json`)).toEqual({ a: 1 });
  expect(() => parseJson("--input", `@${folder}/none`)).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
});

it.each(runtimes())("on $name, the environment overrides --env-file, which overrides .env", async ({ command }) => {
  const cwd = createProject({
    ".env": 'A=default\r\nB=default\r\nexport C="default"\r\nPORT=0\r\nAGENTMATIC_STORE=memory:\r\n',
    "extra.env": "A=extra\nB=extra\n",
    "agentmatic.config.mjs": `${graphModule("")} console.log(process.env.A, process.env.B, process.env.C);`,
  });
  const { cmd, args } = command([bundled("bin/agentmatic-worker.ts"), "--env-file", "extra.env"]);
  await using worker = await start(cmd, args, { cwd, env: { A: "real", PORT: undefined } });
  const { address } = await waitForWorker(worker, waitOptions);
  expect(address).toMatch(/^127\.0\.0\.1:(?!9090$)/);
  expect(worker.output).toContain("real extra default");
});

it.each(runtimes())("on $name, a file's values are literal, and .env.local is not read", async ({ command }) => {
  const values = {
    A: "Xy7$kq2Lm",
    B: "$2b$10$abc",
    C: `\${A}/\${NONE:-x}$`,
    D: "a\\$b",
    E: "named",
    F: "same",
    G: "$-$$x",
  };
  const lines = Object.entries({ ...values, E: "default" }).map(([name, value]) => `${name}='${value}'`);
  const cwd = createProject({
    ".env": [...lines, "PORT=0", "AGENTMATIC_STORE=memory:"].join("\n"),
    ".env.local": "A=local$x\nE=local\nH=local",
    ".env.test": "H=test",
    "extra.env": "E=named",
    "agentmatic.config.mjs": `${graphModule("")} console.log(JSON.stringify([..."ABCDEFGH"].map((name) => process.env[name])));`,
  });
  const { cmd, args } = command([bundled("bin/agentmatic-worker.ts"), "--env-file", "extra.env"]);
  await using worker = await start(cmd, args, { cwd, env: { PORT: undefined } });
  await waitForWorker(worker, waitOptions);
  expect(worker.output).toContain(JSON.stringify([...Object.values(values), null]));
});

it("dev prints node output, names a broken file and reloads imports from other folders", async () => {
  const cwd = createProject({
    "package.json": '{ "type": "module" }',
    "lib/word.ts": 'export const word = "one";',
    "agent/graphs.ts": `import { word } from "../lib/word"; ${graphModule('console.log("printed", word); return {};')}`,
  });
  const args = [bundled("bin/agentmatic.ts"), "dev", "agent/graphs.ts", "--workers", "1", "--listen", "0"];
  const dev = await start(process.execPath, args, { cwd });
  try {
    const { address } = await waitForDevServer(dev, waitOptions);
    writeFileSync(join(cwd, "lib/word.ts"), "export const word = { a b };");
    await dev.line(/word\.ts:1/, waitOptions);
    writeFileSync(join(cwd, "lib/word.ts"), 'export const word = "two";');
    await waitForReload(dev, waitOptions);
    await using runs = connectRuns(address);
    await runs.submit({ graph: "g", input: {} });
    expect((await dev.line(/^printed (\w+)/, waitOptions))[1]).toBe("two");
  } finally {
    await dev.stop(30_000);
  }
}, 180_000);
