/**
 * Counts the signal listeners of a Deno process. Deno cannot list the listeners of `Deno.addSignalListener`, so this module wraps that
 * function and counts them as they are added.
 */

import { findBuiltinModule, findNativeApis, findRuntimeName } from "../../util/optional-runtime-apis.ts";

type SignalApi = Record<"addSignalListener" | "removeSignalListener", (signal: string, listener: () => void) => void>;

/** On `globalThis`, because each bundle or reload may have its own copy of this module. */
const countsKey = Symbol.for("agentmatic.signalListeners");
const globals = globalThis as { [countsKey]?: Map<string, number> };

export function startCountingSignalListeners(): void {
  if (findRuntimeName() === "deno") globals[countsKey] ??= startCounting(findNativeApis() as SignalApi);
}

/** Includes the listeners of `node:process`, each of which Deno adds as one of its own. */
export function countSignalListeners(signal: string): number {
  return Math.max(countNodeListeners(signal), globals[countsKey]?.get(signal) ?? 0);
}

function countNodeListeners(signal: string): number {
  return findBuiltinModule<{ listenerCount(event: string): number }>("node:process")!.listenerCount(signal);
}

function startCounting(deno: SignalApi): Map<string, number> {
  const counts = new Map(["SIGINT", "SIGTERM"].map((signal) => [signal, countNodeListeners(signal)]));
  const count = (signal: string, change: number) => counts.set(signal, (counts.get(signal) ?? 0) + change);
  const { addSignalListener, removeSignalListener } = deno;
  deno.addSignalListener = (signal, listener) => {
    addSignalListener(signal, listener);
    count(signal, 1);
  };
  deno.removeSignalListener = (signal, listener) => {
    removeSignalListener(signal, listener);
    // A listener that removes itself still handles the current signal.
    queueMicrotask(() => count(signal, -1));
  };
  return counts;
}
