import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { root } from "../support/imports.ts";

const maxFiles = 25;

/** Matches the folders that git, installers and builds fill. A folder in tools/ tracks only its own manifests. */
const untracked = /(^|\/)(node_modules|dist|coverage|\.(?!github$)[^/]+)$|^tools\/(go$|[^/]+\/)/;

test(`no folder has more than ${maxFiles} files`, () => {
  const folders = countFiles(".");
  expect(folders.map(({ folder }) => folder)).toContain("test/support");
  expect(
    folders.filter(({ files }) => files > maxFiles),
    "Group the files into subfolders by topic.",
  ).toEqual([]);
});

/** Counts the files that are directly in a folder, and in each folder below it. */
function countFiles(folder: string): { folder: string; files: number }[] {
  const entries = readdirSync(join(root, folder), { withFileTypes: true });
  const subfolders = entries
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => join(folder, name))
    .filter((path) => !untracked.test(path));
  return [{ folder, files: entries.filter((entry) => entry.isFile()).length }, ...subfolders.flatMap(countFiles)];
}
