/** An in-memory data directory that can crash in the middle of any operation, keeping only what was durable. */

import type { AppendFile, DataDirectory } from "../../../../src/cluster/peer/log/file-system-interface.ts";
import { AgentmaticError } from "../../../../src/errors.ts";

export class TestDisk {
  readonly files: Map<string, Uint8Array> = new Map();
  /** The names of the write operations so far. */
  readonly operations: string[] = [];
  /** Cuts the power during operation number `at`, after the fraction `part` (0 to 1) of it is written. */
  crash: { readonly at: number; readonly part: number } | undefined;
  /** The error that every write throws while this is set, as on a full disk. */
  writeError: AgentmaticError | undefined;
  /** Simulates the latency of an append. */
  appendDelay: () => Promise<void> = async () => {};
  #isOff = false;
  #generation = 0;

  /** Opens the directory for a new process, invalidating the handles of the previous one. */
  open(): DataDirectory {
    const generation = ++this.#generation;
    this.#isOff = false;
    this.crash = undefined;
    let isOpen = true;
    const change = async (name: string, write: (part: number) => void): Promise<void> => {
      if (this.#isOff || generation !== this.#generation) return await never();
      if (!isOpen) throw new Error(`${name}: the folder was closed`);
      if (this.writeError) throw this.writeError;
      const number = this.operations.push(name);
      const crashes = number === this.crash?.at;
      write(crashes ? this.crash!.part : 1);
      if (!crashes) return;
      this.#isOff = true;
      isOpen = false;
      return await never();
    };
    const appendTo = (name: string): AppendFile => ({
      append: async (bytes) => {
        await this.appendDelay();
        await change(`append ${name}`, (part) => {
          const before = this.files.get(name) ?? new Uint8Array();
          this.files.set(name, concat(before, bytes.subarray(0, Math.floor(bytes.length * part))));
        });
      },
      close: async () => {},
    });
    return {
      path: "/disk",
      names: async () => [...this.files.keys()],
      read: async (name) => this.files.get(name)?.slice(),
      create: async (name) => {
        await change(`create ${name}`, (part) => part === 1 && this.files.set(name, new Uint8Array()));
        return appendTo(name);
      },
      extend: async (name, length) => {
        await change(`extend ${name}`, (part) => {
          if (part === 1) this.files.set(name, this.files.get(name)!.slice(0, length));
        });
        return appendTo(name);
      },
      replace: (name, bytes) => change(`replace ${name}`, (part) => part === 1 && this.files.set(name, bytes.slice())),
      remove: (name) => change(`remove ${name}`, (part) => part === 1 && this.files.delete(name)),
      close: async () => {
        isOpen = false;
      },
    };
  }

  /** Discards all further writes of the current process. */
  stop(): void {
    this.#isOff = true;
  }

  get isOff(): boolean {
    return this.#isOff;
  }
}

export const diskFull = new AgentmaticError("ResourceExhausted", "/disk: no space left");

/** The operations of a crashed process never complete. */
function never(): Promise<never> {
  return new Promise(() => {});
}

function concat(first: Uint8Array, second: Uint8Array): Uint8Array {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}
