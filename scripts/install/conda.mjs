// @ts-check
// Installs conda-forge packages into tools/NAME/root with micromamba. This is plain JavaScript without dependencies,
// because with-node.mjs uses it on Node versions that cannot run TypeScript.
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const tools = join(dirname(fileURLToPath(import.meta.url)), "..", "..", "tools");

/**
 * Pinned packages by tool.
 * @type {Record<string, string[]>}
 */
const packages = {
  node: ["nodejs=24.16.0"],
  postgres: ["postgresql=18.6"],
  pgvector: ["postgresql=18.6", "pgvector=0.8.1"],
  valkey: ["valkey-server=9.1.0"],
  minio: ["minio-server=2025.01.20.14.49.07"],
  kubernetes: ["kubernetes-client=1.34.3", "kubernetes-helm=4.2.0"],
  "control-plane": ["kubernetes-server=1.34.3"],
  compose: ["docker-compose=5.5.1"],
  python: ["python=3.13", "pip"],
  actionlint: ["actionlint=1.7.12"],
  models: ["llama.cpp=9222=cpu*", "python=3.13", "pip"],
};

/**
 * Installs a tool's packages unless the pinned versions are present. Safe to call from several processes at once.
 * Throws if micromamba is missing or fails.
 *
 * @param {string} tool a key of `packages`
 * @param {string} what description for the progress message
 */
export function installConda(tool, what) {
  const specs = packages[tool];
  if (!specs) throw new Error(`No conda-forge packages are listed for "${tool}".`);
  if (isInstalled(tool)) return;
  if (spawnSync("micromamba", ["--version"]).error) throw new Error("micromamba was not found in PATH.");
  console.error(`Installing ${what} from conda-forge`);
  const folder = join(tools, tool);
  mkdirSync(folder, { recursive: true });
  const work = mkdtempSync(join(folder, "conda-"));
  try {
    const [fresh, root] = [join(work, "root"), join(folder, "root")];
    // The binaries embed their final path.
    const prefixFlags = ["--prefix", fresh, "--relocate-prefix", root];
    micromamba([...prefixFlags, "--override-channels", "--channel", "conda-forge", ...specs]);
    writeFileSync(stampFile(fresh), specs.join(" "));
    // Another process may have finished first and be using its installation.
    if (isInstalled(tool)) return;
    if (existsSync(root)) renameSync(root, join(work, "old"));
    renameSync(fresh, root);
  } catch (error) {
    if (!isInstalled(tool)) throw error;
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

/**
 * Clones an environment. A plain copy would not work, because the binaries embed their path.
 *
 * @param {string} environment absolute source path
 * @param {string} to absolute target path
 */
export function cloneConda(environment, to) {
  micromamba(["--clone", environment, "--prefix", to]);
}

/** @param {string[]} args */
function micromamba(args) {
  const result = spawnSync("micromamba", ["create", "--yes", "--quiet", ...args], { encoding: "utf8" });
  if (result.error) throw new Error(`micromamba could not be run: ${result.error.message}`);
  if (result.status !== 0) throw new Error(`micromamba create ${args.join(" ")} failed:\n${result.stderr}`);
}

/** @param {string} tool */
function isInstalled(tool) {
  const stamp = stampFile(join(tools, tool, "root"));
  return existsSync(stamp) && readFileSync(stamp, "utf8") === packages[tool]?.join(" ");
}

/** @param {string} root */
function stampFile(root) {
  return join(root, ".packages");
}
