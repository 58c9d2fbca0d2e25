/**
 * Counts the signal listeners of a Deno process. Deno lists none of those of `Deno.addSignalListener`, so they are counted as they
 * are added. A host may add its own before it calls `bootApp`, which is why this starts when the module is imported.
 */

import process from "node:process";

type ChangeListener = (signal: string, listener: () => void) => void;

export interface DenoProcess {
  addSignalListener: ChangeListener;
  removeSignalListener: ChangeListener;
  exit(code?: number): never;
}

/** On `globalThis`, because each bundle or reload may have its own copy of this module. */
const countsKey = Symbol.for("agentmatic.signalListeners");
const globals = globalThis as { Deno?: DenoProcess; [countsKey]?: Map<string, number> };

if (globals.Deno) globals[countsKey] ??= startCounting(globals.Deno);

/** Includes the listeners of `node:process`, each of which Deno adds as one of its own. */
export function countSignalListeners(signal: NodeJS.Signals): number {
  return Math.max(process.listenerCount(signal), globals[countsKey]?.get(signal) ?? 0);
}

function startCounting(deno: DenoProcess): Map<string, number> {
  const counts = new Map(["SIGINT", "SIGTERM"].map((signal) => [signal, process.listenerCount(signal)]));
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
