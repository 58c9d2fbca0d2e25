// Writes docs/licences.md, which lists the production dependencies in the lock file and their licences.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Outcome, root } from "./command.ts";

interface Lock {
  readonly packages: Readonly<Record<string, Locked>>;
}

interface Locked {
  readonly version?: string;
  readonly license?: string;
  readonly dev?: boolean;
}

interface Listed {
  readonly name: string;
  readonly version: string;
  readonly licence: string;
}

/** Licences that are compatible with Apache-2.0. Each package ships its own notices. */
const compatibleLicences: ReadonlySet<string> = new Set([
  ...[
    "0BSD",
    "Apache-2.0",
    "BlueOak-1.0.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CC0-1.0",
    "ISC",
    "MIT",
    "Unlicense",
    "Zlib",
  ],
]);
const page = join(root, "docs", "licences.md");

/** Development dependencies that users get too, because the build bundles them. */
const bundled = /^node_modules\/(@opentelemetry\/|@noble\/hashes$)/;

/** The packages that are installed with this one or bundled into it. */
export function shippedPackages({ packages }: Lock): readonly Listed[] {
  return Object.entries(packages)
    .filter(([path, { dev }]) => path !== "" && (!dev || bundled.test(path)))
    .map(([path, { version = "", license = "" }]) => ({
      name: path.slice(path.lastIndexOf("node_modules/") + "node_modules/".length),
      version,
      licence: license.replace(/^\((.*)\)$/, "$1"),
    }))
    .sort((a, b) => (`${a.name} ${a.version}` < `${b.name} ${b.version}` ? -1 : 1));
}

/** Returns whether an SPDX expression is compatible. Nested parentheses are not parsed and need a manual review. */
export function isCompatible(licence: string): boolean {
  return licence
    .split(" OR ")
    .some((alternative) => alternative.split(" AND ").every((id) => compatibleLicences.has(id)));
}

export function renderPage(packages: readonly Listed[]): string {
  // The same version may be installed at several paths.
  const rows = new Set(packages.map(({ name, version, licence }) => `| ${name} | ${version} | ${licence} |`));
  return `# Third-party licences

agentmatic itself is under the [Apache License 2.0](../LICENSE). \`npm run licences\` generates this list from the lock file, and
\`npm run check\` fails if it is out of date or a licence is incompatible.

| package | version | licence |
| --- | --- | --- |
${[...rows].join("\n")}
`;
}

export async function checkLicences(): Promise<Outcome> {
  const packages = shippedPackages(lock());
  const problems = packages
    .filter(({ licence }) => !isCompatible(licence))
    .map(({ name, licence }) => `${name}: ${licence || "no licence"} is not compatible with Apache-2.0`);
  if (readFileSync(page, "utf8") !== renderPage(packages))
    problems.push("docs/licences.md is out of date. Run `npm run licences`.");
  return { ok: problems.length === 0, output: problems.map((line) => `${line}\n`).join("") };
}

function lock(): Lock {
  return JSON.parse(readFileSync(join(root, "package-lock.json"), "utf8")) as Lock;
}

if (process.argv[1] === import.meta.filename) writeFileSync(page, renderPage(shippedPackages(lock())));
