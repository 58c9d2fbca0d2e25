/** What outlives a crash: the store, the clock and the outside services. Time passes only while nothing else can happen. */
import { setImmediate } from "node:timers/promises";
import { vi } from "vitest";
import { MemorySaver, type Ports, type Saver } from "../../../src/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { generator } from "../../support/seed.ts";
import type { Monitor } from "./monitor.ts";

export interface Crash {
  /** Counts the writes of all processes, from 1. */
  readonly write: number;
  readonly when: "before" | "after";
}

export interface SimulatedProcess {
  readonly saver: Saver;
  readonly ports: Ports;
  isDead: boolean;
}

interface Timer {
  readonly atMs: number;
  readonly process: SimulatedProcess;
  readonly run: () => void;
}

const writeMethods: readonly (string | symbol)[] = ["admit", "claim", "commit", "putWrites", "putDocument"];
const maxIoHops = 6;
const startWallMs = 1_700_000_000_000;
/** Far longer than all the sleeps of a program, and than the engine's slowest recovery timer. */
const maxVirtualMs = 900_000;

export class World {
  nowMs = 0;
  writes = 0;
  readonly warnings: string[] = [];
  /** The tasks that have had their one transient failure. */
  readonly failedOnce: Set<string> = new Set();
  readonly #store: MemoryStore = new MemoryStore();
  readonly #timers: Set<Timer> = new Set();
  readonly #monitor: Pick<Monitor, "onStored">;
  readonly #crashes: readonly Crash[];
  readonly #random: () => number;
  readonly #seededPorts: Ports;
  /** A real store takes macrotasks to write, and `MemorySaver` takes none. */
  readonly #hasSlowStore: boolean;
  #pendingIo = 0;

  constructor(seed: number, crashes: readonly Crash[], monitor: Pick<Monitor, "onStored">) {
    this.#monitor = monitor;
    this.#crashes = crashes;
    this.#random = generator(seed);
    this.#seededPorts = virtualPorts({ seed });
    this.#hasSlowStore = this.#random() < 0.5;
  }

  /** Starts a process. Once it is dead, its store calls never return and its timers never fire. */
  startProcess(): SimulatedProcess {
    const { ids, random, clock } = this.#seededPorts;
    const process: SimulatedProcess = {
      isDead: false,
      saver: new Proxy(new MemorySaver({ store: this.#store }), {
        get: (target, key) => {
          const member = Reflect.get(target, key, target) as unknown;
          if (typeof member !== "function") return member;
          return (...args: unknown[]) => this.#callStore(process, key, args, () => member.apply(target, args));
        },
      }),
      ports: {
        ids,
        random,
        clock: { ...clock, monotonicMs: () => this.nowMs, wallMs: () => startWallMs + this.nowMs },
        timers: {
          after: (delayMs, run) => {
            const timer = { atMs: this.nowMs + Math.ceil(delayMs), process, run };
            this.#timers.add(timer);
            return () => this.#timers.delete(timer);
          },
        },
        logger: { log: (level, message) => void (level === "warn" && this.warnings.push(message)) },
      },
    };
    return process;
  }

  /** Plain I/O, which takes a different number of macrotasks each time. */
  async io(): Promise<void> {
    this.#pendingIo++;
    for (let hops = 1 + Math.floor(this.#random() * maxIoHops); hops > 0; hops--) await setImmediate();
    this.#pendingIo--;
  }

  /** Lets I/O finish and timers fire until the condition holds. Returns false if it never will. */
  async runUntil(isDone: () => boolean): Promise<boolean> {
    for (let hasAwaitedImports = false; ; ) {
      do await setImmediate();
      while (this.#pendingIo > 0 && !isDone());
      if (isDone()) return true;
      if (this.#fireNextTimer()) continue;
      if (hasAwaitedImports) return false;
      // The engine loads some modules at their first use, which takes real time.
      await vi.dynamicImportSettled();
      hasAwaitedImports = true;
    }
  }

  #fireNextTimer(): boolean {
    let next: Timer | undefined;
    for (const timer of this.#timers) if (!timer.process.isDead && (!next || timer.atMs < next.atMs)) next = timer;
    if (!next || next.atMs > maxVirtualMs) return false;
    this.#timers.delete(next);
    this.nowMs = next.atMs;
    next.run();
    return true;
  }

  async #callStore(process: SimulatedProcess, method: string | symbol, args: unknown[], call: () => unknown) {
    const isWrite = writeMethods.includes(method);
    if (isWrite && this.#hasSlowStore) await this.io();
    if (process.isDead) return await never();
    const write = isWrite ? ++this.writes : undefined;
    const crash = this.#crashes.find((each) => each.write === write);
    if (crash) process.isDead = true;
    if (crash?.when === "before") return await never();
    const result = await call();
    if (method === "commit" || method === "putWrites") {
      const batch = args[0] as readonly { readonly writes?: readonly TaskWrites[] }[];
      const stored = batch.filter((_, index) => (result as readonly { readonly ok: boolean }[])[index]?.ok);
      for (const { data } of stored.flatMap(({ writes = [] }) => writes)) this.#monitor.onStored(data);
    }
    return process.isDead ? await never() : result;
  }
}

export function never(): Promise<never> {
  return new Promise(() => undefined);
}
