// Bundles the compiled modules into one file per package entry, plus shared chunks.
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { dirname, isAbsolute, join } from "node:path";
import { gzipSync } from "node:zlib";
import { type OutputChunk, type Plugin, RolldownMagicString, rolldown } from "rolldown";
import { esmExternalRequirePlugin } from "rolldown/plugins";
import { root } from "./command.ts";

interface Manifest {
  readonly exports: Readonly<Record<string, string | { readonly default: string }>>;
  readonly bin: Readonly<Record<string, string>>;
  readonly dependencies: Readonly<Record<string, string>>;
  readonly peerDependencies: Readonly<Record<string, string>>;
}

/** These are loaded by file name, so each is an entry. */
const loadedByName = ["adapters/host/liveness/liveness-thread.js", "bin/loader/empty-module.js"];

/**
 * These get a file of their own, so that their entry point contains only re-exports. Applications then skip its other
 * imports: an edge worker does not start with the RPC client that `agentmatic/edge` also exports.
 */
const separate = ["adapters/edge/edge-worker.js"];

/** What pages and the command line load at startup. They must not need "core". */
const lightFiles = [
  "adapters/edge/fetch-rpc-clients.js",
  "src/engine/graph/execution-plan.js",
  "src/util/package-version.js",
  "src/util/region-names.js",
];

/** What a backend loads to call a server by its URL. */
const urlClientFiles = ["src/sdk/agent/remote/mod.js", "src/sdk/ai-sdk/chat-handler.js"];

/** Matches a class that the bundler renamed to avoid a clash. Some classes are recognized by name at run time. */
const renamed = /^(?:var|const|let) ([\w$]+)\$\d+ = class\b|^class ([\w$]+)\$\d+ /m;

const copySuffix = "?copy";

interface Modules {
  getModuleInfo(id: string): { readonly importedIds: readonly string[] } | null;
}

/**
 * Without bundling, opening hundreds of small files dominates import time. Entries share their modules, so
 * `instanceof` works across them. Declaration files are left unchanged.
 */
export async function bundle(folder: string): Promise<void> {
  const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as Manifest;
  const files = [
    ...Object.values(manifest.exports).flatMap((entry) => (typeof entry === "string" ? [] : [entry.default])),
    ...Object.values(manifest.bin),
    ...loadedByName,
    ...separate,
  ].map((file) => file.replace(/^\.\/dist\//, ""));
  const input = Object.fromEntries(files.map((file) => [file.replace(/\.js$/, ""), join(folder, file)]));
  const main = join(folder, "src/mod.js");
  const light = lightFiles.map((file) => join(folder, file));
  // Development dependencies are not installed for users, so they are bundled. The OpenTelemetry SDK is one of them: its
  // versions 2 and 3 require conflicting versions of the API, so depending on either would break some applications.
  const packages = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies });
  const external = [/^node:/, ...packages.map((name) => new RegExp(`^${name}(/|$)`))];
  const build = await rolldown({
    input,
    platform: "neutral",
    preserveEntrySignatures: "allow-extension",
    // Prefer the ES module builds of bundled packages, which can be tree-shaken.
    resolve: { mainFields: ["module", "main"], conditionNames: ["module", "import", "default"] },
    plugins: [
      prefixBuiltins,
      esmExternalRequirePlugin({ external }),
      embedConsole,
      copyForUrlClient(folder, main, light),
      copyPropagators,
      selectNodePlatform,
      inputSourceMaps(folder),
      markConstantsPure(folder),
    ],
    experimental: { attachDebugInfo: "none" },
  });
  const { output } = await build.generate({
    // Nothing is written here, but paths in source maps are relative to it.
    dir: join(root, "dist"),
    sourcemap: true,
    postFooter: licences,
    format: "es",
    // Editors read the declaration files, and Node would scan these comments at every start.
    comments: { jsdoc: false },
    entryFileNames: "[name].js",
    // Modules that the main entry shares go in one "core" chunk. What the browser client reaches goes in "base": some
    // bundlers keep every dynamic import of a chunk that an application touches.
    codeSplitting: {
      groups: [
        {
          name: (id, modules) =>
            neededBy(main, modules).has(id) && light.some((file) => neededBy(file, modules).has(id)) ? "base" : null,
          debugName: "base",
          priority: 1,
        },
        {
          name: (id, modules) => (neededBy(main, modules).has(id) ? "core" : null),
          debugName: "core",
          minShareCount: 2,
        },
        { name: appChunks(folder, files), debugName: "app", priority: -1, includeDependenciesRecursively: false },
      ],
    },
    // Code that locates the package root relies on this depth.
    chunkFileNames: "src/shared/[name]-[hash].js",
    // Keeping names adds a reference to every function, which defeats tree shaking in applications.
    keepNames: false,
  });
  await build.close();
  output.push(await bundleStandaloneClient(folder));
  for (const file of globSync("**/*.{js,js.map}", { cwd: folder })) rmSync(join(folder, file));
  for (const file of output) {
    if (file.type !== "chunk") continue;
    mkdirSync(dirname(join(folder, file.fileName)), { recursive: true });
    checkClassNames(file, folder);
    writeFileSync(join(folder, file.fileName), file.code);
    if (file.map) writeFileSync(join(folder, `${file.fileName}.map`), file.map.toString());
  }
}

/** A page without a bundler, such as the starter's, loads `agentmatic/ai-sdk/client` from this file, which has no imports. */
async function bundleStandaloneClient(folder: string): Promise<OutputChunk> {
  const build = await rolldown({
    input: { "src/sdk/ai-sdk/client/standalone": join(folder, "src/sdk/ai-sdk/client/mod.js") },
    platform: "browser",
    plugins: [inputSourceMaps(folder), markConstantsPure(folder)],
    experimental: { attachDebugInfo: "none" },
  });
  const { output } = await build.generate({
    dir: join(root, "dist"),
    sourcemap: true,
    postFooter: licences,
    comments: { jsdoc: false },
  });
  await build.close();
  return output[0];
}

/**
 * Names the chunk of a module that `agentmatic/app` needs beyond "core". Left alone, these are spread over a hundred files.
 * "runtime" has the portable ones, which edge workers share. "app" has the adapters that only Node, Deno and Bun use.
 * "waits" has the functions for paused runs that a chat's handler shares with it.
 * What the command line, a page or a backend with a URL needs stays in small files.
 */
function appChunks(folder: string, entries: readonly string[]): (id: string, modules: Modules) => string | null {
  const isInAdapters = (id: string) => id.startsWith(join(folder, "adapters"));
  const waitPaths = [
    "src/storage/waits",
    "src/run/residency/audit",
    "src/run/store",
    "src/run/derived-ids/derive-run-id",
  ];
  let names: Map<string, string> | undefined;
  const assignNames = (modules: Modules) => {
    const neededByAny = (files: readonly string[]) =>
      new Set(files.flatMap((file) => [...neededBy(join(folder, file), modules)]));
    const excluded = neededByAny(["src/mod.js", "bin/agentmatic.js", ...urlClientFiles, ...lightFiles]);
    const neededByChats = neededByAny(["src/sdk/ai-sdk/chat-call-executor.js"]);
    const portable = neededByAny(
      entries.filter((file) => !/^(bin|adapters\/(app|cluster|node|deno|bun))\//.test(file)),
    );
    const assigned = new Map<string, string>();
    for (const id of neededByAny(["adapters/app/mod.js"])) {
      const needed = [...neededBy(id, modules)];
      if (excluded.has(id)) continue;
      if (neededByChats.has(id)) {
        if (waitPaths.some((prefix) => id.startsWith(join(folder, prefix)))) assigned.set(id, "waits");
        continue;
      }
      if (isInAdapters(id) ? portable.has(id) : !needed.every(isAbsolute)) continue;
      assigned.set(id, isInAdapters(id) ? "app" : "runtime");
    }
    return assigned;
  };
  return (id, modules) => {
    names ??= assignNames(modules);
    return names.get(id) ?? null;
  };
}

/** Bundled packages import "http" and the like. Not every runtime and bundler resolves those without the `node:` prefix. */
const prefixBuiltins: Plugin = {
  name: "prefix-builtins",
  resolveId(id, importer, { kind }) {
    return isBuiltin(id) && !id.startsWith("node:") ? this.resolve(`node:${id}`, importer, { kind }) : null;
  },
};

/**
 * Gives the URL client and the front of `chatHandler` their own copies of what they would import from "core", which
 * would bring the engine into a backend's bundle. The copied modules, such as the codec, must share no state.
 */
function copyForUrlClient(folder: string, main: string, light: readonly string[]): Plugin {
  const files: Modules = {
    getModuleInfo(id) {
      const imports = readFileSync(id, "utf8").matchAll(/^(?:import|export) [^;]*?from "(\.[^"]+)"/gm);
      return { importedIds: [...imports].map(([, path]) => join(dirname(id), path!)) };
    },
  };
  const reachedFrom = (roots: readonly string[]) => new Set(roots.flatMap((id) => [...neededBy(id, files)]));
  const client = reachedFrom(urlClientFiles.map((file) => join(folder, file)));
  const [inMain, inBase] = [reachedFrom([main]), reachedFrom(light)];
  const isCopied = (file: string) => client.has(file) && inMain.has(file) && !inBase.has(file);
  return {
    name: "copy-for-url-client",
    resolveId(id, importer = "") {
      const original = importer.replace(copySuffix, "");
      const usesCopies = original === importer ? client.has(importer) && !inMain.has(importer) : isCopied(original);
      const file = join(dirname(importer), id);
      return usesCopies && isCopied(file) ? file + copySuffix : null;
    },
  };
}

/**
 * Gives tracing its own copy of `@opentelemetry/core`, which tree shaking reduces to the propagators. The exporters `require`
 * the whole package, whose imports of Node's modules would otherwise reach edge workers.
 */
const copyPropagators: Plugin = {
  name: "copy-propagators",
  async resolveId(id, importer = "") {
    const isInCopy = isPackageCopy(importer) && /^[.#]/.test(id);
    if (!isInCopy && !(id === "@opentelemetry/core" && importer.endsWith("w3c-trace-context.js"))) return null;
    const resolved = await this.resolve(id, importer.replace(copySuffix, ""), { custom: { isCopy: true } });
    return { id: resolved!.id + copySuffix, moduleSideEffects: false };
  },
  load: (id) => (isPackageCopy(id) ? readFileSync(id.replace(copySuffix, ""), "utf8") : null),
};

/**
 * Gives the OpenTelemetry SDK its Node variant, which only hosts load. A neutral bundle would get the browser's, which ignores the
 * `OTEL_*` variables. The copy of the propagators keeps that one.
 */
const selectNodePlatform: Plugin = {
  name: "select-node-platform",
  async resolveId(id, importer = "", { custom }) {
    if (id !== "#platform" || custom?.isCopy || !importer.includes("@opentelemetry")) return null;
    const resolved = (await this.resolve(id, importer))!;
    return { ...resolved, id: resolved.id.replace(join("platform", "browser"), join("platform", "node")) };
  },
};

function isPackageCopy(id: string): boolean {
  return id.endsWith(copySuffix) && id.includes(join("@opentelemetry", "core"));
}

/** Fills in embedded-console.ts, if the console is built. */
const embedConsole: Plugin = {
  name: "embed-console",
  load(id) {
    if (!id.endsWith("embedded-console.js")) return null;
    const cwd = join(root, "console", "dist");
    const encode = (file: string) => gzipSync(readFileSync(join(cwd, file))).toString("base64");
    const files = Object.fromEntries(globSync(["index.html", "assets/*"], { cwd }).map((file) => [file, encode(file)]));
    return { code: `export const embeddedFiles = ${JSON.stringify(files)};`, map: { mappings: "" } };
  },
};

/** Loads tsc's source maps, so that the bundle's maps lead to the TypeScript sources. */
function inputSourceMaps(folder: string): Plugin {
  return {
    name: "input-source-maps",
    load(id) {
      const file = id.replace(copySuffix, "");
      return id.startsWith(folder)
        ? { code: readFileSync(file, "utf8"), map: readFileSync(`${file}.map`, "utf8") }
        : null;
    },
  };
}

/**
 * Lets applications drop unused top-level constants, and all that they refer to. `"sideEffects": false` does that only
 * for whole files, and a chunk holds hundreds of modules. So initializing a constant must have no other effect.
 */
function markConstantsPure(folder: string): Plugin {
  const isPlain = /^(Literal|Identifier|ArrowFunctionExpression|FunctionExpression|ClassExpression)$/;
  return {
    name: "mark-constants-pure",
    transform(code, id) {
      if (!id.startsWith(folder) || id.startsWith(join(folder, "bin"))) return null;
      const edited = new RolldownMagicString(code);
      for (const statement of this.parse(code).body) {
        const node = statement.type === "ExportNamedDeclaration" ? statement.declaration : statement;
        if (node?.type !== "VariableDeclaration" || node.kind !== "const") continue;
        for (const { init } of node.declarations) {
          if (!init || isPlain.test(init.type) || /\bawait\b/.test(code.slice(init.start, init.end))) continue;
          edited.prependLeft(init.start, "/* @__PURE__ */ (() => (").appendRight(init.end, "))()");
        }
      }
      return edited.hasChanged()
        ? { code: edited.toString(), map: edited.generateMap({ hires: "boundary" }).toString() }
        : null;
    },
  };
}

/** Throws if the bundler renamed one of this package's own classes. */
function checkClassNames({ fileName, modules }: OutputChunk, folder: string): void {
  for (const [id, { code }] of Object.entries(modules)) {
    const clash = id.startsWith(folder) && renamed.exec(code ?? "");
    if (clash) throw new Error(`${fileName}: two classes are called ${clash[1] ?? clash[2]}. Rename one of them.`);
  }
}

/** Returns the module and its transitive static imports. */
function neededBy(id: string, modules: Modules, found: Set<string> = new Set()): ReadonlySet<string> {
  if (found.has(id)) return found;
  found.add(id);
  for (const imported of modules.getModuleInfo(id)?.importedIds ?? []) neededBy(imported, modules, found);
  return found;
}

/** Returns the licence notices of the packages bundled into a chunk. */
function licences({ moduleIds }: Pick<OutputChunk, "moduleIds">): string {
  const folders = new Set(moduleIds.flatMap((id) => id.match(/^.*\/node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  const names = (group: string[]) => group.map((folder) => folder.split("/node_modules/").at(-1)).join(", ");
  return [...Map.groupBy(folders, licence)].map(([text, group]) => `/*! ${names(group)}\n${text}*/\n`).join("");
}

function licence(folder: string): string {
  const file = join(folder, "LICENSE");
  if (!existsSync(file)) throw new Error(`${folder} is bundled into the package but has no LICENSE file.`);
  return readFileSync(file, "utf8");
}
