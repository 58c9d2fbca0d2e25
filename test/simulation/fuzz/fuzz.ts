/** Feeds generated inputs to a decoder and reports crashes, hangs and memory leaks. */
import { Worker } from "node:worker_threads";
import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";
import { retainedMemory } from "../../support/retained-memory.ts";
import { mutate } from "./mutate.ts";

export interface Target<Input = unknown> {
  readonly name: string;
  make(random: () => number): Input;
  /** Processes one input. May throw or return a promise. */
  take(input: Input): unknown;
  close?(): Promise<void>;
}

/** Creates a target whose inputs are mutations of valid samples. */
export function decoderTarget(
  name: string,
  samples: readonly Uint8Array[],
  take: (bytes: Uint8Array) => unknown,
): Target<Uint8Array> {
  return { name, make: (random) => mutate(samples, random), take };
}

export interface Report {
  readonly name: string;
  readonly inputs: number;
  /** Inputs that were rejected with an expected error code. */
  readonly refused: number;
  readonly slowestMs: number;
  /** Retained memory in megabytes, after warm-up and at the end. */
  readonly heldMb: readonly [before: number, after: number];
  /** Each fault once, with the first input that showed it. */
  readonly faults: readonly string[];
}

/** The error codes that are acceptable for bad input or corrupt stored data. */
const refusals: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  ...([
    "InvalidArgument",
    "StateNotSerializable",
    "FailedPrecondition",
    "DataLoss",
    "Unsupported",
    "NotFound",
  ] as const),
  ...(["AlreadyExists", "ThreadBusy", "ResourceExhausted", "PermissionDenied", "ResidencyViolation"] as const),
]);

/** A 64 kB input takes a few milliseconds of CPU, so exceeding this indicates superlinear work. */
const slowMs = 250;
const triesMax = 5;
const faultsMax = 20;
/** Decoders retain nothing but bounded caches. */
const growthMbMax = 32;

export async function fuzz<Input>(target: Target<Input>, inputs: number, random: () => number): Promise<Report> {
  const faults = new Map<string, string>();
  let refused = 0;
  let slowestMs = 0;
  let before = 0;
  const watch = startWatchdog(target.name);
  try {
    for (let count = 0; count < inputs && faults.size < faultsMax; count++) {
      // By then all code has been compiled, and caches are full.
      if (count === Math.floor(inputs / 2)) before = await heldMb();
      watch.at(count);
      const input = target.make(random);
      const { ms, thrown } = await timeInput(target, input);
      slowestMs = Math.max(slowestMs, ms);
      if (ms > slowMs) note(faults, "used too much CPU", input, `${Math.round(ms)} ms`);
      if (thrown === undefined) continue;
      if (AgentmaticError.is(thrown) && refusals.has(thrown.code)) refused++;
      else note(faults, faultOf(thrown), input, String(thrown).slice(0, 300));
    }
  } finally {
    await target.close?.();
    await watch.end();
  }
  const after = await heldMb();
  if (after - before > growthMbMax) faults.set("growth", `retained memory grew by ${after - before} MB`);
  return { name: target.name, inputs, refused, slowestMs, heldMb: [before, after], faults: [...faults.values()] };
}

/** Measures CPU time, which does not depend on machine load. Retries a slow input to discount JIT and GC work. */
async function timeInput<Input>(target: Target<Input>, input: Input): Promise<{ ms: number; thrown: unknown }> {
  let best = Number.POSITIVE_INFINITY;
  let thrown: unknown;
  for (let tries = 0; tries < triesMax && best > slowMs; tries++) {
    const beganMs = cpuMs();
    thrown = undefined;
    try {
      await target.take(input);
    } catch (error) {
      thrown = error ?? "nothing";
    }
    best = Math.min(best, cpuMs() - beganMs);
  }
  return { ms: best, thrown };
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

/** Identifies a failure by type and stack frame, because messages vary with the input. */
function faultOf(thrown: unknown): string {
  if (!(thrown instanceof Error)) return `threw ${String(thrown)}`;
  const place = thrown.stack?.split("\n").find((line) => /\/(src|adapters)\//.test(line)) ?? "";
  return `${AgentmaticError.is(thrown) ? thrown.code : thrown.name} ${place.trim()}`;
}

function note(faults: Map<string, string>, fault: string, input: unknown, message = ""): void {
  if (!faults.has(fault)) faults.set(fault, `${fault}\n  ${message}\n  input: ${formatInput(input)}`);
}

function formatInput(input: unknown): string {
  if (input instanceof Uint8Array) return JSON.stringify(Buffer.from(input.subarray(0, 600)).toString("latin1"));
  return JSON.stringify(input, (_key, value) => (value instanceof Uint8Array ? formatInput(value) : value)).slice(
    0,
    1_000,
  );
}

async function heldMb(): Promise<number> {
  const { heapUsed, external } = await retainedMemory();
  return Math.round((heapUsed + external) / 1e6);
}

/** A hung decoder blocks the event loop, so a watchdog thread has to detect it. */
const hangMs = 30_000;
const watcher = `
  const { workerData: { name, shared, hangMs } } = require("node:worker_threads");
  const count = new Int32Array(shared);
  let seen = -1;
  setInterval(() => {
    if (count[0] === seen) {
      require("node:fs").writeSync(2, name + " hung on input " + seen + "\\n");
      process.kill(process.pid, "SIGKILL");
    }
    seen = count[0];
  }, hangMs);`;

function startWatchdog(name: string): { at(count: number): void; end(): Promise<unknown> } {
  const shared = new SharedArrayBuffer(4);
  const count = new Int32Array(shared);
  const worker = new Worker(watcher, { eval: true, workerData: { name, shared, hangMs } });
  return {
    at: (at) => Atomics.store(count, 0, at),
    end: () => worker.terminate(),
  };
}
