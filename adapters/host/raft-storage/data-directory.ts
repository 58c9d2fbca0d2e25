/** Implements a peer's Raft data directory with node:fs. */
import { constants } from "node:fs";
import { type FileHandle, mkdir, open, readdir, readFile, rename, unlink } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import type { AppendFile, DataDirectory } from "../../../src/cluster/peer/log/file-system-interface.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";
import { lockDirectory, lockName } from "./directory-lock.ts";

/** The suffix of files that are still being written. */
const tempSuffix = ".new";

/** Opens and locks the directory, creating it if needed. Throws `FailedPrecondition` if another process holds it. */
export async function openDataDirectory(path: string, ports: Ports): Promise<DataDirectory> {
  const root = resolve(path);
  const mapErrors = createErrorMapper(root);
  await mapErrors(() => makeDirectory(root));
  const lock = await mapErrors(() => lockDirectory(root, ports));
  const whileLocked: typeof mapErrors = (operation) =>
    mapErrors(() => {
      lock.check();
      return operation();
    });
  const pathTo = (name: string) => join(root, name);
  const syncDirectory = async () => {
    const folder = await open(root, "r");
    try {
      await folder.sync();
    } finally {
      await folder.close();
    }
  };
  const appendTo = (handle: FileHandle): AppendFile => ({
    append: (bytes) =>
      whileLocked(async () => {
        await writeAll(handle, bytes);
        await handle.datasync();
      }),
    close: () => mapErrors(() => handle.close()),
  });
  return {
    path: root,
    names: () =>
      mapErrors(async () => {
        const names = await readdir(root);
        return names.filter((name) => name !== lockName && !name.endsWith(tempSuffix));
      }),
    read: (name) =>
      mapErrors(async () => {
        const bytes = await readFile(pathTo(name)).catch(ignoreMissing);
        // Return a plain Uint8Array, because `Buffer.slice` does not copy.
        return bytes && new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
      }),
    create: (name) =>
      whileLocked(async () => {
        const handle = await open(pathTo(name), "w", 0o600);
        await closeOnError(handle, syncDirectory());
        return appendTo(handle);
      }),
    extend: (name, length) =>
      whileLocked(async () => {
        const handle = await open(pathTo(name), constants.O_WRONLY | constants.O_APPEND);
        await closeOnError(handle, handle.truncate(length));
        await closeOnError(handle, handle.sync());
        return appendTo(handle);
      }),
    replace: (name, bytes) =>
      whileLocked(async () => {
        const handle = await open(pathTo(name + tempSuffix), "w", 0o600);
        try {
          await writeAll(handle, bytes);
          await handle.sync();
        } finally {
          await handle.close();
        }
        await rename(pathTo(name + tempSuffix), pathTo(name));
        await syncDirectory();
      }),
    remove: (name) =>
      whileLocked(async () => {
        await unlink(pathTo(name));
        await syncDirectory();
      }),
    close: () => lock.release(),
  };
}

/**
 * Creates a directory and its parents. `mkdir` with `recursive` would loop forever on paths such as those under /proc.
 */
async function makeDirectory(path: string): Promise<void> {
  const create = async () => {
    try {
      await mkdir(path, { mode: 0o700 });
    } catch (thrown) {
      if (codeOf(thrown) !== "EEXIST") throw thrown;
    }
  };
  try {
    await create();
  } catch (thrown) {
    if (codeOf(thrown) !== "ENOENT" || dirname(path) === path) throw thrown;
    await makeDirectory(dirname(path));
    await create();
  }
}

async function closeOnError(handle: FileHandle, operation: Promise<void>): Promise<void> {
  try {
    await operation;
  } catch (thrown) {
    await handle.close();
    throw thrown;
  }
}

async function writeAll(handle: FileHandle, bytes: Uint8Array): Promise<void> {
  for (let written = 0; written < bytes.length; ) {
    written += (await handle.write(bytes, written, bytes.length - written)).bytesWritten;
  }
}

function ignoreMissing(thrown: unknown): undefined {
  if (codeOf(thrown) !== "ENOENT") throw thrown;
}

function createErrorMapper(root: string): <Result>(operation: () => Promise<Result>) => Promise<Result> {
  return async (operation) => {
    try {
      return await operation();
    } catch (thrown) {
      if (AgentmaticError.is(thrown)) throw thrown;
      const code = codeOf(thrown);
      if (code === "ENOSPC" || code === "EDQUOT") {
        const text = `The disk holding ${root} is full. Free some space and restart this peer; its log is intact.`;
        throw new AgentmaticError("ResourceExhausted", text, { cause: thrown });
      }
      throw new AgentmaticError("Unavailable", `${root} cannot be read or written: ${code}`, { cause: thrown });
    }
  };
}

function codeOf(thrown: unknown): string {
  return thrown instanceof Error && "code" in thrown ? String(thrown.code) : String(thrown);
}
