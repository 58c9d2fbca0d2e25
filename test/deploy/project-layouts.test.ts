/** Installs existing projects with each package manager, builds their images, and runs a graph in each. */
import { spawnSync } from "node:child_process";
import { copyFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { packageVersion } from "../../src/util/package-version.ts";
import { shell } from "../e2e/package/starter-project.ts";
import { createProject } from "../support/project.ts";
import { ContainerHost } from "./support/container-host.ts";
import { ImageStore } from "./support/image-store.ts";
import { type PackedPackage, packPackage } from "./support/packed-package.ts";

vi.setConfig({ testTimeout: 900_000, hookTimeout: 900_000 });

interface Layout {
  readonly name: string;
  /** Paths are relative to a folder that also has agentmatic.tgz, and its content in `package`. */
  readonly files: Readonly<Record<string, string | object>>;
  /** Runs in `shop`. */
  readonly install: string;
  /** The folder with the graphs, if it is not `shop`. */
  readonly member?: string;
  /** Builds the printed Dockerfile instead of using `--image`. */
  readonly isPrinted?: true;
}

const secret = "not-for-the-image";
const graphs = `import { Annotation, START, StateGraph } from "agentmatic";
import { shout } from "@shop/words";
export const graph = new StateGraph({ text: Annotation<string>() })
  .addNode("shout", ({ text }) => ({ text: shout(text) })).addEdge(START, "shout").compile({ name: "shout" });`;
const library = (folder: string) => ({
  [`${folder}/package.json`]: {
    name: "@shop/words",
    version: "1.0.0",
    type: "module",
    main: "index.js",
    dependencies: { zod: "^4" },
  },
  [`${folder}/index.js`]:
    'import { z } from "zod"; export const shout = (text) => z.string().toUpperCase().parse(text);',
  [`${folder}/.env.production`]: `KEY=${secret}`,
});
const manifest = (dependencies: object, more: object = {}) => ({
  ...{ name: "agents", version: "1.0.0", type: "module", ...more },
  dependencies: { "@opentelemetry/api": "^1.9.0", ...dependencies },
});
const single = {
  ...library("words"),
  "shop/package.json": manifest({ "@shop/words": "file:../words" }, { scripts: { prepare: "husky" } }),
};
const workspace = (words: string, agentmatic = "file:../../../agentmatic.tgz") => ({
  ...library("shop/packages/words"),
  "shop/package.json": { private: true, workspaces: ["packages/*"] },
  "shop/packages/agents/package.json": manifest({ agentmatic, "@shop/words": words }),
});
const member = "shop/packages/agents";
const absoluteTarball = '"$(realpath ../agentmatic.tgz)"';
const pnpm = "npx --yes pnpm@10";

const layouts: readonly Layout[] = [
  { name: "npm, outside packages", files: single, install: `npm install --ignore-scripts ${absoluteTarball}` },
  {
    name: "npm, printed, linked clone",
    files: single,
    install: "npm install --ignore-scripts ../package",
    isPrinted: true,
  },
  { name: "npm workspace, printed", files: workspace("1.0.0"), member, install: "npm install", isPrinted: true },
  { name: "pnpm, outside packages", files: single, install: `${pnpm} add --ignore-scripts ${absoluteTarball}` },
  {
    name: "pnpm 12, with the devEngines of pnpm init",
    files: {
      ...single,
      "shop/package.json": {
        ...single["shop/package.json"],
        devEngines: { packageManager: { name: "pnpm", version: "12.31.0", onFail: "download" } },
        packageManager: "pnpm@12.31.0",
      },
    },
    install: `npx --yes --force pnpm@12.31.0 add --ignore-scripts ${absoluteTarball}`,
  },
  {
    name: "pnpm workspace",
    files: {
      ...workspace("workspace:*"),
      "shop/package.json": {},
      "shop/pnpm-workspace.yaml": "packages: [packages/*]",
    },
    member,
    install: `${pnpm} install`,
  },
  {
    name: "Yarn 1, outside packages",
    files: single,
    install: `npx --yes yarn@1 add --ignore-scripts --cache-folder ../cache ${absoluteTarball}`,
  },
  {
    name: "Yarn 4 workspace",
    files: workspace("workspace:*"),
    member,
    install: "npx --yes --package @yarnpkg/cli-dist@4 yarn install --no-immutable",
  },
  { name: "Bun, outside packages", files: single, install: `bun add --ignore-scripts ${absoluteTarball}` },
  { name: "Bun workspace", files: workspace("workspace:*"), member, install: "bun install" },
  {
    name: "Deno workspace",
    files: {
      "shop/deno.jsonc": { nodeModulesDir: "auto", workspace: ["packages/*"], links: ["../package"] },
      "shop/packages/agents/deno.json": { imports: { agentmatic: `npm:agentmatic@${packageVersion}` } },
      "shop/packages/words/deno.json": { name: "@shop/words", exports: "./mod.ts" },
      "shop/packages/words/mod.ts":
        'import { z } from "npm:zod@4"; export const shout = (text: string) => z.string().toUpperCase().parse(text);',
    },
    member,
    install: "deno install",
  },
  {
    name: "Deno with tsconfig paths",
    files: {
      "shop/deno.json": { links: ["../package"] },
      "shop/package.json": manifest({ agentmatic: packageVersion }),
      "shop/tsconfig.json": { compilerOptions: { paths: { "@shop/*": ["./lib/*"] } } },
      "shop/lib/words.ts":
        'import { z } from "npm:zod@4"; export const shout = (text: string) => z.string().toUpperCase().parse(text);',
    },
    install: "deno install",
  },
];

const resources = new DisposableStack();
let images: ImageStore;
let packed: PackedPackage;

beforeAll(async () => {
  images = resources.use(new ImageStore());
  packed = resources.use(await packPackage());
});

afterAll(() => resources.dispose());

it.each(layouts)("$name", async (layout) => {
  const cwd = await installProject(layout);
  await shell(cwd, `${packed.agentmatic} build > Dockerfile`);
  const dockerfile = readFileSync(join(cwd, "Dockerfile"), "utf8");
  images.provideBaseOf(dockerfile);
  const manualBuild = `${images.tool} build --tag shop:1 --file "$PWD/Dockerfile" ${/THIS_FILE (.*)/.exec(dockerfile)![1]}`;
  await shell(cwd, layout.isPrinted ? manualBuild : `${packed.agentmatic} build --image shop:1 --with ${images.tool}`);
  const image = images.open("shop:1");
  onTestFinished(() => image[Symbol.dispose]());
  const leaks = spawnSync("grep", ["-rlF", secret, "app", "root", "tmp"], { cwd: image.rootfs, encoding: "utf8" });
  expect(leaks).toMatchObject({ status: 1, stdout: "" });
  expect(readFileSync(join(image.rootfs, "extra"), "utf8")).toBe("added\n");

  const host = await ContainerHost.open(image, 1);
  const address = host.addresses[0]!;
  const args = ["--listen=0.0.0.0:9090", "--metrics=0.0.0.0:9091", "--store=memory:", "--allow-unauthenticated"];
  await host.waitUntilReady(address, await host.start(address, { args, env: {} }));
  const response = await fetch(`${host.url(address, 9090)}/agentmatic.v1.WorkerService/Execute`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ newRun: { graph: "shout", threadId: "t", input: { text: "hello" } } }),
  });
  expect(await response.json()).toMatchObject({ output: { text: "HELLO" } });
});

/** Returns the folder with langgraph.json. */
async function installProject({ files, install, member = "shop" }: Layout): Promise<string> {
  const all = {
    ...files,
    "shop/.npmrc": `//registry.example/:_authToken=${secret}\n`,
    [`${member}/graphs.ts`]: graphs,
    [`${member}/.env`]: `KEY=${secret}`,
    [`${member}/settings/local`]: `KEY=${secret}`,
    [`${member}/langgraph.json`]: {
      graphs: { shout: "./graphs.ts:graph" },
      env: "settings/local",
      dockerfile_lines: ["RUN echo added > /extra"],
    },
  };
  const texts = Object.entries(all).map(([path, value]) => [
    path,
    typeof value === "string" ? value : JSON.stringify(value),
  ]);
  const folder = createProject(Object.fromEntries(texts));
  copyFileSync(packed.tarball, join(folder, "agentmatic.tgz"));
  await shell(folder, `tar -xzf agentmatic.tgz && cd shop && ${install}`);
  return join(folder, member);
}
