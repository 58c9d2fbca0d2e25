import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pack } from "../../../scripts/package.ts";
import { shell } from "../../e2e/package/starter-project.ts";
import { root } from "../../support/imports.ts";

export interface PackedPackage extends Disposable {
  /** A temporary folder with the tarball, and its content in `package`. */
  readonly folder: string;
  readonly tarball: string;
  /** The shell command that runs the packed CLI. */
  readonly agentmatic: string;
}

export async function packPackage(): Promise<PackedPackage> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-deploy-"));
  const tarball = await pack(folder);
  await shell(folder, `tar -xzf ${tarball}`);
  symlinkSync(join(root, "node_modules"), join(folder, "package/node_modules"));
  return {
    folder,
    tarball,
    agentmatic: `node ${folder}/package/dist/bin/agentmatic.js`,
    [Symbol.dispose]: () => rmSync(folder, { recursive: true, force: true }),
  };
}
