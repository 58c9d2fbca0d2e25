import { globSync, readFileSync } from "node:fs";
import { join, posix } from "node:path";
import { describe, expect, it } from "vitest";
import { type Import, parseSource, readSources, root, type SourceFile } from "../support/imports.ts";
import { importRules } from "./import-rules.ts";

interface Allowed {
  name: string;
  only: "types" | "dynamic" | undefined;
}

interface Row {
  folder: string;
  imports: Allowed[];
  packages: string[];
}

const rows: Row[] = Object.entries(importRules).map(([folder, { folders = [], packages = [] }]) => ({
  folder,
  imports: folders.map(parseAllowed),
  packages,
}));
const files = readSources(["src", "adapters", "bin"]);

describe("the layers in ARCHITECTURE.md", () => {
  const layers = readFileSync(join(root, "ARCHITECTURE.md"), "utf8").match(/(?<=^\| \[`)\w+/gm) ?? [];
  const topDown = ["testing", "mod.ts", ...layers, "util", "ports.ts", "errors.ts"];
  const depthOf = (path: string) => topDown.indexOf(path.split("/")[1]!);
  const sources = files.filter(({ path }) => path.startsWith("src/"));

  it("cover all of src", () => {
    expect(new Set(sources.map(({ path }) => path.split("/")[1]))).toEqual(new Set(topDown));
  });

  it("import nothing from above", () => {
    const upward = sources.flatMap(({ path, imports }) =>
      imports
        .filter(({ specifier }) => specifier.startsWith(".") && depthOf(resolve(path, specifier)) < depthOf(path))
        .map(({ specifier }) => `${path} imports ${specifier}`),
    );
    expect(upward).toEqual([]);
  });
});

describe("the floors of the engine", () => {
  const topDown = "check local driver step calls replay scope journal records state picture graph policy".split(" ");
  const floorOf = (path: string) => path.split("/")[2]!;
  const sources = files.filter(({ path }) => path.startsWith("src/engine/"));
  const edges = sources.flatMap(({ path, imports }) =>
    imports
      .map(({ specifier }) => [path, resolve(path, specifier)] as const)
      .filter(([, target]) => target.startsWith("src/engine/") && target.endsWith(".ts")),
  );

  it("cover all of it", () => {
    expect(new Set(sources.map(({ path }) => floorOf(path)))).toEqual(new Set(topDown));
  });

  it("import nothing from above", () => {
    expect(edges.filter(([from, to]) => topDown.indexOf(floorOf(to)) < topDown.indexOf(floorOf(from)))).toEqual([]);
  });

  it("have no cycle of subfolders", () => {
    const subfolderOf = (path: string) => (path.split("/").length > 4 ? posix.dirname(path) : undefined);
    const between = edges.map((edge) => edge.map(subfolderOf)).filter(([from, to]) => from && to && from !== to);
    const byImporter = Map.groupBy(between, ([from]) => from!);
    expect(findCycles(new Map([...byImporter].map(([from, all]) => [from, all.map(([, to]) => to!)])))).toEqual([]);
  });
});

describe("the table of import rules", () => {
  it("has a row for every folder", () => {
    expect(rows.length).toBeGreaterThan(15);
    expect([...new Set(files.map(({ path }) => folderOf(path)))].filter((target) => !rowFor(target))).toEqual([]);
  });

  it("has no cycle of folders", () => {
    const edges = new Map(rows.map((row) => [row.folder, row.imports.flatMap((entry) => foldersOf(entry.name, row))]));
    expect(findCycles(edges)).toEqual([]);
  });
});

describe("imports", () => {
  it("are parsed in every form", () => {
    const text = [
      'import type { A } from "./a.ts"; // import "./no.ts"',
      'import {\n  b,\n  type B,\n} from "./b.ts";',
      'import "./c.ts"; export * from "./d.ts"; export type { E } from "./e.ts";',
      'const f = await import("./f.ts"); type G = import("./g.ts").G; let h: typeof import("./h.ts");',
      // biome-ignore lint/suspicious/noTemplateCurlyInString: it is source code
      'const s = `// ${"`" + process.pid} import "./no.ts"`; /* import "./no.ts" */ const r = /"\\/[/"]/; const t = "process.";',
      'import * as I from "./i.ts"; import j, { k } from "@x/j/k";',
    ].join("\n");
    const { imports, code } = parseSource("x.ts", text);
    const found = (kind: Import["kind"]): string[] =>
      imports.filter((entry) => entry.kind === kind).map(({ specifier }) => specifier);
    expect(found("value")).toEqual(["./b.ts", "./c.ts", "./d.ts", "./i.ts", "@x/j/k"]);
    expect(found("types")).toEqual(["./a.ts", "./e.ts", "./g.ts", "./h.ts"]);
    expect(found("dynamic")).toEqual(["./f.ts"]);
    expect(code.match(/process/g)).toHaveLength(1);
  });

  it("follow the table", () => {
    expect(files.flatMap((file) => file.imports.flatMap((entry) => findViolations(file, entry)))).toEqual([]);
  });

  it("name existing files, including the extension", () => {
    const known = new Set(files.map(({ path }) => path));
    const wrong = files.flatMap(({ path, imports }) =>
      imports
        .filter(({ specifier }) => specifier.startsWith(".") && !known.has(resolve(path, specifier)))
        .map(({ specifier }) => `${path} imports ${specifier}`),
    );
    expect(wrong).toEqual([]);
  });

  it("form no cycle of files, types included", () => {
    const templates = globSync("templates/**/*.{js,ts,tsx}", { cwd: root }).map((path) =>
      parseSource(path, readFileSync(join(root, path), "utf8")),
    );
    const edges = new Map(
      [...files, ...templates].map(({ path, imports }) => [
        path,
        imports.filter(({ specifier }) => specifier.startsWith(".")).map(({ specifier }) => resolve(path, specifier)),
      ]),
    );
    expect(findCycles(edges)).toEqual([]);
  });

  it("form no cycle of sibling folders, types and dynamic imports included", () => {
    const edges = new Map<string, string[]>();
    for (const { path, imports } of files)
      for (const { specifier } of imports.filter((entry) => entry.specifier.startsWith("."))) {
        const siblings = findSiblingFolders(path, resolve(path, specifier));
        if (siblings) edges.set(siblings.from, [...new Set(edges.get(siblings.from)).add(siblings.to)]);
      }
    expect(edges.get("src/server")).toContain("src/scheduler");
    expect(findCycles(edges)).toEqual([]);
  });
});

it("patches the runtime's globals only in src/run/globals, whose manual page lists them", () => {
  const patch =
    /\b(?:globalThis|Math|Date|crypto|Deno|process)\.(?!exitCode|title)\w+ = |wrapMethodOnce\(\s*(?:globalThis|findBuiltinModule)/;
  const others = files.filter(({ path }) => !path.startsWith("src/run/globals/"));
  expect(others.filter(({ code }) => patch.test(code)).map(({ path }) => path)).toEqual([]);
});

it("imports src/upgrade only in commands and at start-up, and its readers of old data nowhere", () => {
  const mayMigrate = /^(?:bin|adapters\/open-store)\/|^adapters\/sqlite\/migrate-at-start\.ts$/;
  const edges = files
    .filter(({ path }) => !path.startsWith("src/upgrade/"))
    .flatMap(({ path, imports }) => imports.map(({ specifier }) => [path, resolve(path, specifier)] as const))
    .filter(([, target]) => target.startsWith("src/upgrade/"));
  expect(edges).not.toEqual([]);
  expect(edges.filter(([path, target]) => !mayMigrate.test(path) || posix.dirname(target) !== "src/upgrade")).toEqual(
    [],
  );
});

describe("entry modules", () => {
  const { exports, bin } = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as {
    exports: Record<string, string | { default: string }>;
    bin: Record<string, string>;
  };
  // The preload module, and an entry that is also a command, exist to run on import.
  const entries = Object.values(exports)
    .flatMap((target) => (typeof target === "string" ? [] : [target.default]))
    .filter((target) => !Object.values(bin).includes(target) && target !== "./dist/bin/preload.js")
    .map((target) => target.replace(/^\.\/dist\/(.*)\.js$/, "$1.ts"));

  it.each(entries)("%s contains only re-exports", (entry) => {
    const { code } = files.find(({ path }) => path === entry)!;
    // `code` has no comments, braces or string contents.
    expect(code.replace(/export [\w\s,*]* from "";/g, "").trim()).toBe("");
  });
});

describe("src", () => {
  it("loads only whole features on demand", () => {
    const lazy = files
      .filter(({ path }) => path.startsWith("src/"))
      .flatMap(({ path, imports }) =>
        imports
          .filter(({ specifier, kind }) => kind === "dynamic" && specifier.startsWith("."))
          .map(({ specifier }) => resolve(path, specifier)),
      );
    expect([...new Set(lazy)].toSorted()).toEqual([
      "src/engine/picture/drawable-graph.ts",
      "src/run/globals/outbound/guard-shared-clients.ts",
      "src/sdk/agent/mcp/mcp-tools.ts",
      "src/sdk/agent/remote/remote-agent.ts",
      "src/sdk/ai-sdk/chat-call-executor.ts",
      "src/sdk/state-graph/stored-runs.ts",
      "src/sdk/url-client/connect-graph.ts",
      "src/server/runs-service/data/records-api.ts",
    ]);
  });

  it("writes documents only through writeDocument, which requires a declared collection", () => {
    const forwardsWrites = /^src\/testing\/|-saver\.ts$/;
    const writers = files.filter(({ path, code }) => !forwardsWrites.test(path) && code.includes(".putDocument("));
    expect(writers.map(({ path }) => path)).toEqual(["src/run/store/collections.ts"]);
  });

  it("uses runtime-specific APIs only in the file that detects them", () => {
    const names =
      /\b(?:(?:Deno|Bun|Buffer)\b|process\s*\.|process\s*\[|__dirname|__filename|require\s*\()|\bglobalThis\.process\b/g;
    const uses = files
      .filter(({ path }) => path.startsWith("src/") && path !== "src/util/optional-runtime-apis.ts")
      .flatMap(({ path, code, imports }) => [
        ...[...code.matchAll(names)].map(([name]) => `${path} uses ${name}`),
        ...imports
          .filter(({ specifier }) => /^(?:node|bun|jsr|npm|https?):/.test(specifier))
          .map(({ specifier }) => `${path} imports ${specifier}`),
      ]);
    expect(uses).toEqual([]);
  });
});

function findViolations(file: SourceFile, { specifier, kind }: Import): string[] {
  const row = rowFor(folderOf(file.path));
  if (!row) return [];
  const message = `${file.path} imports ${specifier} (${kind}), which import-rules.ts does not allow for ${row.folder}`;
  if (!specifier.startsWith(".")) {
    return row.packages.some((name) => name === "any" || `${specifier}/`.startsWith(`${name}/`)) ? [] : [message];
  }
  const target = folderOf(resolve(file.path, specifier));
  if (target === folderOf(file.path)) return [];
  const fits = row.imports.some(({ name, only }) => (!only || only === kind) && covers(name, target));
  return fits ? [] : [message];
}

/** Returns a folder's own row, or else a matching wildcard row. */
function rowFor(target: string): Row | undefined {
  return rows.find(({ folder }) => folder === target) ?? rows.find(({ folder }) => matches(folder, target));
}

/** Tests whether an entry of a rule's `folders` covers a folder. */
function covers(name: string, target: string): boolean {
  if (name === "src") return target.startsWith("src/") && !isGenerated(target);
  return matches(name, target);
}

function matches(pattern: string, target: string): boolean {
  return pattern.endsWith("/*") ? target.startsWith(pattern.slice(0, -1)) : pattern === target;
}

// Wildcard rows and `src` entries describe adapters. Nothing in `src` may import those, so they cannot form a cycle.
function foldersOf(name: string, row: Row): string[] {
  if (!row.folder.startsWith("src/") || name === "src") return [];
  return rows.map(({ folder }) => folder).filter((folder) => covers(name, folder));
}

/** Returns the folder whose row covers a file. A subfolder belongs to its parent unless the table gives it a row of its own. */
function folderOf(path: string): string {
  const [deepest] = rows
    .map(({ folder }) => folder)
    .filter((folder) => path.startsWith(`${folder}/`))
    .sort((a, b) => b.length - a.length);
  return deepest ?? path.replace(/\.ts$/, "").split("/").slice(0, 2).join("/");
}

function isGenerated(path: string): boolean {
  return `${path}/`.startsWith("src/server/rpc/gen/");
}

function resolve(path: string, specifier: string): string {
  return posix.join(posix.dirname(path), specifier);
}

/** Returns the two folders at which the paths of two files diverge, or undefined if one file's folder contains the other file. */
function findSiblingFolders(importer: string, imported: string): { from: string; to: string } | undefined {
  const from = posix.dirname(importer).split("/");
  const to = posix.dirname(imported).split("/");
  const depth = from.findIndex((name, index) => name !== to[index]);
  if (depth < 0 || depth >= to.length) return undefined;
  return { from: from.slice(0, depth + 1).join("/"), to: to.slice(0, depth + 1).join("/") };
}

function parseAllowed(entry: string): Allowed {
  const match = /^(\S+)(?: \((types|dynamic)\))?$/.exec(entry);
  if (!match?.[1]) throw new Error(`import-rules.ts has an invalid entry: "${entry}"`);
  return { name: match[1], only: match[2] as Allowed["only"] };
}

/** Returns at least one cycle, as a path, for each strongly connected component that has one. */
function findCycles(edges: ReadonlyMap<string, readonly string[]>): string[] {
  const done = new Set<string>();
  const found: string[] = [];
  const visit = (node: string, path: readonly string[]): void => {
    const index = path.indexOf(node);
    if (index >= 0) found.push([...path.slice(index), node].join(" → "));
    if (index >= 0 || done.has(node)) return;
    for (const next of edges.get(node) ?? []) visit(next, [...path, node]);
    done.add(node);
  };
  for (const node of edges.keys()) visit(node, []);
  return found;
}
