import { spawnSync } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { cloneConda } from "../../../scripts/install/conda.mjs";

/** The system user that Postgres runs as. */
export interface Account {
  name: string;
  uid: number;
  gid: number;
}

export type PostgresTool = "postgres" | "pgvector";

const tools = join(import.meta.dirname, "..", "..", "..", "tools");

/** Finds the folder with initdb and postgres in tools/postgres, on PATH or in Debian's location. */
export function findBinaries(tool: PostgresTool = "postgres"): string | undefined {
  const bundled = join(tools, tool, "root", "bin");
  // A system installation may lack the extension.
  if (tool === "pgvector") return existsSync(bundled) ? bundled : undefined;
  const debian = "/usr/lib/postgresql";
  const versions = existsSync(debian) ? readdirSync(debian).sort((a, b) => Number(b) - Number(a)) : [];
  const candidates = [
    bundled,
    ...(process.env.PATH ?? "").split(delimiter),
    ...versions.map((version) => join(debian, version, "bin")),
  ];
  return candidates.find((dir) => existsSync(join(dir, "initdb")) && existsSync(join(dir, "postgres")));
}

/** The account to run Postgres under: it refuses to run as root. Throws an Error if root finds no such account. */
export function findAccount(): Account | undefined {
  if (process.getuid?.() !== 0) return undefined;
  for (const name of ["postgres", "nobody"]) {
    const [uid, gid] = ["-u", "-g"].map((flag) => Number(spawnSync("id", [flag, name], { encoding: "utf8" }).stdout));
    if (uid && gid) return { name, uid, gid };
  }
  throw new Error("Postgres does not run as root, and there is no account postgres or nobody to run it as");
}

/** Returns `bin`, or a copy inside `home` if the account cannot read it (in a clone under /root, say). */
export function reachableBinaries(bin: string, account: Account | undefined, home: string): string {
  if (!account || !bin.startsWith(tools)) return bin;
  const probe = spawnSync(join(bin, "postgres"), ["--version"], { ...account, cwd: home });
  if (probe.status === 0) return bin;
  const copy = join(home, "native");
  cloneConda(dirname(bin), copy);
  return join(copy, "bin");
}
