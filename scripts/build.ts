// Compiles src, adapters and bin to dist with tsc, then bundles the output. `--console` also builds the web console.

import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { annotateDeclarations } from "./annotate-declarations.ts";
import { buildConsole } from "./build-console.ts";
import { bundle } from "./bundle.ts";
import { command, type Outcome, root } from "./command.ts";
import { hashFiles } from "./hash-files.ts";

const dist = join(root, "dist");
const stampFile = join(root, ".agentmatic", "built");
const sources = [
  "{src,adapters,bin}/**/*.ts",
  "tsconfig.base.json",
  "tsconfig.build.json",
  "package.json",
  "scripts/{annotate-declarations,bundle}.ts",
  // The console is embedded. This page names its other files by their hashes.
  "console/dist/index.html",
];

/** Builds unless dist is up to date with the sources. It leaves type errors to the static checks and `npm run build`. */
export async function buildIfNeeded(): Promise<Outcome & { built: boolean }> {
  const hash = hashFiles(sources);
  if (existsSync(dist) && existsSync(stampFile) && readFileSync(stampFile, "utf8") === hash) {
    return { ok: true, output: "", built: false };
  }
  return { ...(await build(hash, ["--noCheck"])), built: true };
}

async function build(hash: string, flags: readonly string[] = []): Promise<Outcome> {
  // Building in a temporary folder keeps stale files and partial output out of dist.
  const fresh = join(root, ".agentmatic", `dist-${process.pid}`);
  try {
    const outcome = await command("tsc", ["-p", "tsconfig.build.json", "--outDir", fresh, ...flags]);
    if (!outcome.ok) return outcome;
    await bundle(fresh);
    annotateDeclarations(fresh);
    const bin = join(fresh, "bin");
    if (existsSync(bin)) {
      for (const name of readdirSync(bin)) if (name.endsWith(".js")) chmodSync(join(bin, name), 0o755);
    }
    rmSync(dist, { recursive: true, force: true });
    renameSync(fresh, dist);
    mkdirSync(join(root, ".agentmatic"), { recursive: true });
    writeFileSync(stampFile, hash);
    return outcome;
  } finally {
    rmSync(fresh, { recursive: true, force: true });
  }
}

if (process.argv[1] === import.meta.filename) {
  const outcomes = process.argv.includes("--console") ? [await buildConsole()] : [];
  outcomes.push(await build(hashFiles(sources)));
  for (const { output } of outcomes) process.stdout.write(output);
  process.exitCode = outcomes.every(({ ok }) => ok) ? 0 : 1;
}
