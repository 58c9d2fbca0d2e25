// @ts-check
// Usage: node scripts/with-node.mjs SCRIPT ARGS…
// Runs a TypeScript script. If the current Node is too old for that, a newer one is installed into tools/node from
// conda-forge. This file must stay plain JavaScript that runs on Node 18.
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { delimiter, dirname, join, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { delegateTo } from "./child.mjs";
import { installConda } from "./install/conda.mjs";

const root = dirname(dirname(fileURLToPath(import.meta.url)));

const [script, ...args] = process.argv.slice(2);
if (!script) {
  console.error("usage: node scripts/with-node.mjs SCRIPT ARGS…");
  process.exit(2);
}
if (isNewEnough(process.versions.node)) {
  process.argv = [process.execPath, resolve(script), ...args];
  await import(pathToFileURL(resolve(script)).href);
} else {
  const node = findNode();
  // Tools started by name (`#!/usr/bin/env node`) must find the same Node.
  const path = `${dirname(node)}${delimiter}${process.env.PATH ?? ""}`;
  delegateTo(node, [resolve(script), ...args], { ...process.env, PATH: path });
}

/**
 * Type stripping is enabled by default since Node 22.18 and 23.6.
 * @param {string} version
 */
function isNewEnough(version) {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  if (major === 22) return minor >= 18;
  if (major === 23) return minor >= 6;
  return major > 23;
}

function findNode() {
  const node = join(root, "tools", "node", "root", "bin", "node");
  try {
    installConda("node", `a newer Node than ${process.versions.node} into tools/node`);
  } catch (error) {
    console.error(error instanceof Error ? error.message : error);
  }
  if (existsSync(node) && spawnSync(node, ["--version"]).status === 0) return node;
  console.error(
    `This project needs Node 22.18 or newer; this is ${process.versions.node}. Install a newer Node, or micromamba, ` +
      "which can download one, and run the command again.",
  );
  process.exit(1);
}
