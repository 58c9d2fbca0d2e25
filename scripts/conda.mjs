// Brings programs from conda-forge, by micromamba, each tool's into a folder of its own; nothing is installed in the
// system. Plain JavaScript without dependencies, because with-node.mjs needs it on a Node that runs no TypeScript.
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const tools = join(dirname(dirname(fileURLToPath(import.meta.url))), "tools");

/** What is installed into tools/NAME/root. */
const packages = {
  node: ["nodejs=24.16.0"],
  postgres: ["postgresql=18.6"],
  valkey: ["valkey-server=9.1.0"],
  minio: ["minio-server=2025.01.20.14.49.07"],
  kubernetes: ["kubernetes-client=1.34.3", "kubernetes-helm=4.2.0"],
};

/**
 * Installs a tool's packages, unless these very versions are there. Two commands may do so at once. Throws with
 * micromamba's own words where it fails, or where there is none.
 *
 * @param {string} tool one of `packages`
 * @param {string} what what is being installed and why, for the one line that is printed
 * @returns {void}
 */
export function installConda(tool, what) {
  if (isInstalled(tool)) return;
  if (spawnSync("micromamba", ["--version"]).error) throw new Error("micromamba, which could bring it, is not in PATH");
  console.error(`Installing ${what}, from conda-forge`);
  const folder = join(tools, tool);
  mkdirSync(folder, { recursive: true });
  const work = mkdtempSync(join(folder, "conda-"));
  try {
    const [fresh, root] = [join(work, "root"), join(folder, "root")];
    // The programs hold the path that they will have.
    const place = ["--prefix", fresh, "--relocate-prefix", root];
    micromamba([...place, "--override-channels", "--channel", "conda-forge", ...packages[tool]]);
    writeFileSync(stampFile(fresh), packages[tool].join(" "));
    // Another command may have been faster, and use what it installed.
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
 * Installs the packages of an environment once more, as its files do not work in another place.
 *
 * @param {string} environment absolute path
 * @param {string} to absolute path of the new one
 * @returns {void}
 */
export function cloneConda(environment, to) {
  micromamba(["--clone", environment, "--prefix", to]);
}

function micromamba(args) {
  const result = spawnSync("micromamba", ["create", "--yes", "--quiet", ...args], { encoding: "utf8" });
  if (result.error) throw new Error(`micromamba could not be run: ${result.error.message}`);
  if (result.status !== 0) throw new Error(`micromamba create ${args.join(" ")} failed:\n${result.stderr}`);
}

function isInstalled(tool) {
  const stamp = stampFile(join(tools, tool, "root"));
  return existsSync(stamp) && readFileSync(stamp, "utf8") === packages[tool].join(" ");
}

function stampFile(root) {
  return join(root, ".packages");
}
