import { join } from "node:path";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { runtimes } from "../../support/runtimes.ts";

const source = (path: string) => JSON.stringify(join(root, path));

const sevenIfNative = 'export const value = "Bun" in globalThis || typeof exports === "undefined" ? 7 : "transpiled";';

/** Each style is a project of its own, whose `value` is 7. */
const styles: Record<string, string> = {
  native: 'export { value } from "./lib/index.ts";',
  extensionless: 'export { value } from "./lib/index";',
  directory: 'export { value } from "./lib";',
  jsForTs: 'export { value } from "./lib/index.js";',
  paths: 'export { value } from "@/index";',
  json: 'import data from "./data.json"; export const value = data.value;',
  enums: "enum Level { High = 7 } export const value = Level.High;",
  parameters: "class Box { constructor(readonly size: number) {} } export const value = new Box(7).size;",
  types: 'import { Count } from "./lib/index.ts"; export const value: Count = 7;',
  commonjs: 'import { value as seven } from "./lib/index.ts"; export const value = seven;',
  lazy: 'export const load = () => import("./lib/index");',
  lazyPaths: 'export const load = () => import("lib-alias/index");',
  lazyWithComment: 'export const load = () => import(/* webpackChunkName: "lib" */ "./lib/index");',
  lazyDirname: "export const load = () => ({ value: __dirname && 7 });",
  lazyTemplate: `export const load = () => ({ value: \`it's in \${__dirname}\` && 7 });`,
  variablesInText: `const prompts = ["Avoid __dirname", \`or require("fs")\`]; /* __filename */ ${sevenIfNative}`,
  importedDirname: `import { value as __dirname } from "./lib/index.ts"; ${sevenIfNative}`,
  destructuredDirname: `const { dirname: __dirname } = import.meta; ${sevenIfNative}`,
  lazyRequire: 'export const load = () => require("./data.json");',
  evaluatedOnce: "globalThis.count = (globalThis.count ?? 6) + 1; export const value = __filename && globalThis.count;",
  missingBaseConfig: 'export { value } from "./lib/index.js";',
  serverOnly: 'import "server-only"; export { value } from "./lib/index.ts";',
  serverOnlyInstalled: 'import "server-only"; export { value } from "./lib/index.ts";',
  serverOnlyTranspiled: 'import "server-only"; export { value } from "./lib";',
  singleCopy: `import "./lib"; import { AgentmaticError } from ${source("src/errors.ts")};
    export const value = AgentmaticError === globalThis.workerErrorClass ? 7 : "a second copy";`,
};
const brokenModules: Record<string, string> = {
  syntax: 'import "./bad.ts";',
  missing: 'import "./nowhere";',
  svelteKit: 'import { KEY } from "$env/static/private"; export const value = KEY;',
  nuxt: 'import { useRuntimeConfig } from "#imports"; export const value = useRuntimeConfig();',
  astro: 'import { KEY } from "astro:env/server"; export const value = KEY;',
  throwsObject: "throw { message: 404 };",
  parsesJson: 'if (globalThis.hasRun) throw new Error("ran twice"); globalThis.hasRun = true; JSON.parse("{");',
  throws: 'import "./lib";\nenum Level { High }\nthrow new Error("no key");',
};

it.each(runtimes())("loads ordinary TypeScript on $name and reports error locations", async ({ name, command }) => {
  const denoStyles = { importMap: 'import "./lib"; export { value } from "mapped";' };
  const working = { ...styles, ...(name === "deno" ? denoStyles : {}) };
  const modules = { ...working, ...brokenModules };
  const files = Object.entries(modules).flatMap(([style, text]) => [
    [`${style}/graphs.ts`, text],
    [`${style}/package.json`, JSON.stringify({ type: style === "commonjs" ? "commonjs" : "module" })],
    [
      `${style}/tsconfig.json`,
      '{ /* comment */ "compilerOptions": { "paths": { "@/*": ["./lib/*"], "lib-alias/*": ["./lib/*"] } } }',
    ],
    [`${style}/lib/index.ts`, "export type Count = number; export const value: Count = 7;"],
    [`${style}/data.json`, '{ "value": 7 }'],
    [`${style}/bad.ts`, "\nexport const y = { a: 1 b: 2 };"],
  ]);
  const cwd = createProject({
    ...Object.fromEntries(files),
    "missingBaseConfig/tsconfig.json": '{ "extends": "@tsconfig/not-installed" }',
    "serverOnlyInstalled/node_modules/server-only/package.json": '{ "name": "server-only" }',
    "serverOnlyInstalled/node_modules/server-only/index.js": 'throw new Error("Only for server components.");',
    "deno.json": JSON.stringify({
      nodeModulesDir: "manual",
      imports: { mapped: "./native/graphs.ts", jiti: join(root, "node_modules/jiti/lib/jiti.mjs") },
    }),
    "main.mjs": `import { importModule } from ${source("bin/loader/import-module.ts")};
      import { describeLoadError } from ${source("bin/loader/describe-load-error.ts")};
      import { AgentmaticError } from ${source("src/errors.ts")};
      globalThis.workerErrorClass = AgentmaticError;
      const results = {};
      for (const style of ${JSON.stringify(Object.keys(modules))}) {
        results[style] = await importModule(process.cwd() + "/" + style + "/graphs.ts")
          .then(async (module) => module.value ?? (await module.load()).value)
          .catch(describeLoadError);
      }
      console.log(JSON.stringify(results));`,
  });
  const { cmd, args } = command(["main.mjs"]);
  const { output } = await run(cmd, args, { cwd });
  expect(output).toMatch(/^\{/);
  expect(JSON.parse(output)).toEqual({
    ...Object.fromEntries(Object.keys(working).map((style) => [style, 7])),
    syntax: expect.stringContaining("bad.ts:2"),
    missing: expect.stringMatching(/nowhere.*graphs\.ts/),
    svelteKit: expect.stringMatching(/\$env.*process\.env/),
    nuxt: expect.stringMatching(/#imports.*process\.env/),
    astro: expect.stringMatching(/astro:env.*process\.env/),
    throwsObject: "404",
    parsesJson: expect.stringContaining("JSON"),
    throws: expect.stringMatching(/no key.*graphs\.ts:3/),
  });
});

it("loads a project without a package type quietly, and keeps other warnings", async () => {
  const cwd = createProject({
    "package.json": "{}",
    "app/package.json": "{}",
    "app/graphs.ts": 'export const load = () => import("../lazy.js"); process.emitWarning("the project\'s own");',
    "lazy.js": "export const value = 7;",
    "main.mjs": `import { importModule } from ${source("bin/loader/import-module.ts")};
      const { load } = await importModule(process.cwd() + "/app/graphs.ts");
      console.log("value", String((await load()).value));`,
  });
  const { output } = await run(process.execPath, ["main.mjs"], { cwd });
  expect(output).toContain("value 7");
  expect(output).toContain("the project's own");
  expect(output).not.toContain("MODULE_TYPELESS_PACKAGE_JSON");
});
