/** Packs a folder as an npm tarball. Deno and Bun users may have no npm to do it. */
import { readdirSync } from "node:fs";
import { createSync } from "tar";

/** npm's constant modification time, which keeps a lockfile's checksum valid when the same files are packed again. */
const mtime = new Date("1985-10-26T08:15:00Z");

export function createTarball(folder: string, file: string): void {
  const options = { file, cwd: folder, prefix: "package", gzip: true, portable: true, strict: true, mtime };
  createSync(options, readdirSync(folder).sort());
}
