/** A small tmpfs for disk-full tests. Mounting it requires root. */
import { spawnSync } from "node:child_process";
import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";

const asRoot = process.getuid?.() === 0 ? [] : ["sudo", "-n"];

function run(...command: readonly string[]): boolean {
  const [program = "", ...args] = [...asRoot, ...command];
  return spawnSync(program, args, { stdio: "ignore" }).status === 0;
}

/** True on Linux with root or passwordless sudo. */
export const hasSmallDisks: boolean = process.platform === "linux" && run("true");

export class SmallDisk implements Disposable {
  readonly path: string = mkdtempSync(join(tmpdir(), "agentmatic-disk-"));
  readonly #filler: string = join(this.path, "filler");
  readonly #unmount = () => {
    run("umount", "--lazy", this.path);
    rmSync(this.path, { recursive: true, force: true });
  };

  constructor(bytes: number) {
    if (!run("mount", "-t", "tmpfs", "-o", `size=${bytes},mode=0777`, "tmpfs", this.path)) {
      throw new Error(`Failed to mount a tmpfs at ${this.path}`);
    }
    process.once("exit", this.#unmount);
  }

  /** Uses up all free space. */
  fill(): void {
    const file = openSync(this.#filler, "a");
    const block = Buffer.alloc(4096);
    try {
      for (;;) writeSync(file, block);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOSPC") throw error;
    } finally {
      closeSync(file);
    }
  }

  /** Releases the space taken by `fill`. */
  free(): void {
    rmSync(this.#filler);
  }

  [Symbol.dispose](): void {
    process.off("exit", this.#unmount);
    this.#unmount();
  }
}
