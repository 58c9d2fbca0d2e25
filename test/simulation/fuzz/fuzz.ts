/** Feeds generated inputs to a decoder and reports crashes, hangs and memory leaks. */
import { Worker } from "node:worker_threads";
import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";
import { retainedMemory } from "../../support/measure/retained-memory.ts";
import { mutate } from "./mutate.ts";

export interface Target<Input = unknown> {
  readonly name: string;
  generate(random: () => number): Input;
  /** Processes one input. May throw or return a promise. */
  run(input: Input): unknown;
  close?(): Promise<void>;
}

/** Creates a target whose inputs are mutations of valid samples. */
export function decoderTarget(
  name: string,
  samples: readonly Uint8Array[],
  run: (bytes: Uint8Array) => unknown,
): Target<Uint8Array> {
  return { name, generate: (random) => mutate(samples, random), run };
}

export interface Report {
  readonly name: string;
  readonly inputs: number;
  /** Inputs that were rejected with an expected error code. */
  readonly rejected: number;
  readonly slowestMs: number;
  /** Retained memory in megabytes, after warm-up and at the end. */
  readonly retainedMb: readonly [before: number, after: number];
  /** Each fault once, with the first input that showed it. */
  readonly faults: readonly string[];
}

/** The error codes that are acceptable for bad input or corrupt stored data. */
const expectedCodes: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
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
const maxCpuMs = 250;
const maxAttempts = 5;
const maxFaults = 20;
/** Decoders retain nothing but bounded caches. */
const maxGrowthMb = 32;

export async function fuzz<Input>(target: Target<Input>, inputs: number, random: () => number): Promise<Report> {
  const faults = new Map<string, string>();
  let rejected = 0;
  let slowestMs = 0;
  let before = 0;
  const watchdog = startWatchdog(target.name);
  try {
    for (let count = 0; count < inputs && faults.size < maxFaults; count++) {
      // By then all code has been compiled, and caches are full.
      if (count === Math.floor(inputs / 2)) before = await retainedMb();
      watchdog.at(count);
      const input = target.generate(random);
      const { ms, thrown } = await timeInput(target, input);
      slowestMs = Math.max(slowestMs, ms);
      if (ms > maxCpuMs) recordFault(faults, "used too much CPU", input, `${Math.round(ms)} ms`);
      if (thrown === undefined) continue;
      if (AgentmaticError.is(thrown) && expectedCodes.has(thrown.code)) rejected++;
      else recordFault(faults, faultOf(thrown), input, String(thrown).slice(0, 300));
    }
  } finally {
    await target.close?.();
    await watchdog.end();
  }
  const after = await retainedMb();
  if (after - before > maxGrowthMb) faults.set("growth", `retained memory grew by ${after - before} MB`);
  return { name: target.name, inputs, rejected, slowestMs, retainedMb: [before, after], faults: [...faults.values()] };
}

/** Measures CPU time, which does not depend on machine load. Retries a slow input to discount JIT and GC work. */
async function timeInput<Input>(target: Target<Input>, input: Input): Promise<{ ms: number; thrown: unknown }> {
  let best = Number.POSITIVE_INFINITY;
  let thrown: unknown;
  for (let tries = 0; tries < maxAttempts && best > maxCpuMs; tries++) {
    const startMs = cpuMs();
    thrown = undefined;
    try {
      await target.run(input);
    } catch (error) {
      thrown = error ?? "nothing";
    }
    best = Math.min(best, cpuMs() - startMs);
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
  const frame = thrown.stack?.split("\n").find((line) => /\/(src|adapters)\//.test(line)) ?? "";
  return `${AgentmaticError.is(thrown) ? thrown.code : thrown.name} ${frame.trim()}`;
}

function recordFault(faults: Map<string, string>, fault: string, input: unknown, message = ""): void {
  if (!faults.has(fault)) faults.set(fault, `${fault}\n  ${message}\n  input: ${formatInput(input)}`);
}

function formatInput(input: unknown): string {
  if (input instanceof Uint8Array) return JSON.stringify(Buffer.from(input.subarray(0, 600)).toString("latin1"));
  return JSON.stringify(input, (_key, value) => (value instanceof Uint8Array ? formatInput(value) : value)).slice(
    0,
    1_000,
  );
}

async function retainedMb(): Promise<number> {
  // Collections cost more than the fuzzing itself, and two are precise enough for a limit in megabytes.
  const { heapUsed, external } = await retainedMemory(2);
  return Math.round((heapUsed + external) / 1e6);
}

/** A hung decoder blocks the event loop, so a watchdog thread has to detect it. */
const hangMs = 30_000;
const watchdogSource = `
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
  const worker = new Worker(watchdogSource, { eval: true, workerData: { name, shared, hangMs } });
  return {
    at: (at) => Atomics.store(count, 0, at),
    end: () => worker.terminate(),
  };
}
