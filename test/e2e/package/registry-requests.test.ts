/** The name `agentmatic` in npm's registry is a stranger's, so no template, recipe or advice may make a package manager ask for it. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, describe, expect, it } from "vitest";
import type { RuntimeName } from "../../../adapters/host/create-runtime.ts";
import { createProject as initProject } from "../../../bin/init/create-project.ts";
import { createTarball } from "../../../bin/init/create-tarball.ts";
import { type TemplateName, templates } from "../../../bin/init/templates.ts";
import { toolchains } from "../../../bin/init/toolchains.ts";
import { root } from "../../support/imports.ts";
import { startRegistry } from "../../support/network/loopback-registry.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { runtimes } from "../../support/runtimes.ts";
import { userEnv } from "./starter-project.ts";

const timeout = 120_000;
const readText = (...path: string[]) => readFileSync(join(...path), "utf8");
const manifest = JSON.parse(readText(root, "package.json"));
const page = readText(root, "docs/start/installation.md");

/** What the package manager of each runtime does to install, and to look for newer versions. */
const commands: Readonly<Record<RuntimeName, string>> = {
  node: "npm install",
  deno: "deno install && deno update && deno update --latest",
  bun: "bun install && bun update --latest",
};

// This installs Deno and Bun if necessary.
beforeAll(() => void runtimes().map(({ command }) => command([])), timeout);

describe("a new project", { timeout }, () => {
  const projects = Object.entries(templates).flatMap(([template, { framework }]) =>
    (framework ? ["node"] : Object.keys(toolchains)).map((runtime) => [template, runtime]),
  ) as [TemplateName, RuntimeName][];

  it.each(projects)("from the template %s for %s installs our copy", async (template, runtime) => {
    // People also run another runtime's package manager, as a guide for some library tells them to.
    for (const script of template === "chat" ? Object.values(commands) : [commands[runtime]]) {
      const cwd = createProject();
      // `init` keeps a copy that is already there.
      writePackage(join(cwd, "vendor/agentmatic"), { ...manifest, scripts: undefined, devDependencies: undefined });
      initProject(cwd, runtime, { template });
      const requested = await findRequestedPackages(cwd, script);
      expect(requested, script).toContain("zod");
      expect(requested, script).not.toContain("agentmatic");
    }
  });

  it.each([[["apps/*"]], [{ packages: ["apps/*"] }]])("for Deno keeps the workspaces %j", (workspaces) => {
    const cwd = createProject({ "package.json": JSON.stringify({ workspaces }) });
    writePackage(join(cwd, "vendor/agentmatic"), manifest);
    initProject(cwd, "deno");
    const written = JSON.parse(readText(cwd, "package.json")).workspaces;
    expect(written.packages ?? written).toEqual(["apps/*", "./vendor/agentmatic"]);
  });
});

describe("the installation page", { timeout }, () => {
  const blocks = (info: string) =>
    page
      .split(`\`\`\`${info}\n`)
      .slice(1)
      .map((text) => text.split("```")[0]!);
  // The lines that enter the new project install a template, as above.
  const installer = (runtime: RuntimeName) => blocks(`sh ${runtime}`)[0]!.replace(/^cd shop.*/m, "");
  const npmRecipe = /^\| npm \| `(.*)`/m.exec(page)![1];

  it.each<[string, string, string | undefined]>([
    ["npm's installer", installer("node").replace("npx", "npx --yes"), undefined],
    ["Deno's installer", installer("deno"), undefined],
    ["Bun's installer", installer("bun"), undefined],
    ["an npm project", `${npmRecipe}\n${commands.node}\nnpx --no-install agentmatic`, "{}"],
    ["a Bun project", `${blocks("sh bun")[1]}${commands.bun}\nbun --bun agentmatic`, "{}"],
    ...Object.entries(commands).map(([name, script]): [string, string, string] => [
      `a Deno project, and then the package manager of ${name}`,
      `${blocks("sh deno")[1]}${script}\ndeno task agentmatic`,
      blocks("json deno")[0]!,
    ]),
  ])("sets up %s", async (_, script, ownManifest) => {
    const cwd = createProject(ownManifest ? { "package.json": ownManifest } : {});
    const clone = createProject();
    writePackage(join(clone, "package"), manifest);
    createTarball(join(clone, "package"), join(clone, "agentmatic.tgz"));
    const requested = await findRequestedPackages(cwd, script.replace(/CLONE\/\S+/g, join(clone, "agentmatic.tgz")));
    expect(requested).toContain("commander");
    expect(requested).not.toContain("agentmatic");
    expect(requested, "development dependencies").not.toContain("vitest");
    expect(existsSync(join(cwd, "ran")), "our command has run").toBe(true);
  });
});

it("no page, message or manifest gives a command that would download the name", () => {
  const forms = [
    String.raw`\b(npx|bunx|bun x|dlx|npm exec)( -y| --yes| --bun)* agentmatic`,
    String.raw`\b(npm|pnpm|yarn|bun|deno) (i|install|add|pack|update)( -[-a-zA-Z]+)* agentmatic([^-@]|$)`,
    String.raw`[ "'\x60]agentmatic@([\d$^~*]|[A-Z]|latest)`,
    "npm:agentmatic",
    String.raw`"agentmatic": *"([\d^~*>]|latest)`,
  ];
  const paths = [".", ":!test", ":!CHANGELOG.md", ":!llms.txt", ":!*.lock", ":!*-lock.json"];
  const found = execFileSync("git", ["grep", "-IP", forms.join("|"), "--", ...paths], { cwd: root, encoding: "utf8" });
  expect(found.trim().split("\n")).toEqual([
    expect.stringMatching(/^bin\/image\/plan-image\.ts:.*spec\.replace/),
    expect.stringMatching(/^docs\/start\/installation\.md:.* Avoid /),
  ]);
});

/** Stands in for the package, which is slow to copy. Its commands only create the file `ran` in the test's folder. */
function writePackage(folder: string, fields: object): void {
  mkdirSync(join(folder, "dist/bin"), { recursive: true });
  writeFileSync(join(folder, "package.json"), JSON.stringify(fields));
  const program = '#!/usr/bin/env node\nimport fs from "node:fs";\nfs.writeFileSync(process.env.MARKER_FILE, "");\n';
  for (const path of Object.values<string>(manifest.bin)) writeFileSync(join(folder, path), program, { mode: 0o755 });
}

/** Runs a script, which must succeed, against a registry that has the lowest version of each range in the project. */
async function findRequestedPackages(cwd: string, script: string): Promise<string[]> {
  const own = existsSync(join(cwd, "package.json")) ? JSON.parse(readText(cwd, "package.json")) : {};
  const sections = [manifest, own].flatMap(({ dependencies, devDependencies }) => [dependencies, devDependencies]);
  const versionsOf = (name: string) => {
    const versions = sections.flatMap((section) => /\d+\.\d+\.\d+$/.exec(section?.[name] ?? "") ?? []);
    return versions.length > 0 ? versions : ["99.0.0"];
  };
  await using registry = await startRegistry(createProject(), versionsOf);
  const env = { ...userEnv(), ...registry.env, MARKER_FILE: join(cwd, "ran") };
  const { code, output } = await run("sh", ["-ec", script], { cwd, env, timeoutMs: timeout });
  expect(code, output).toBe(0);
  return [...registry.requested];
}
