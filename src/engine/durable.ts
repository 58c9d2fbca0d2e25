/** Calls that are issued again, unchanged, until the store has said yes or no (PROTOCOL.md P7). */
import type { Commit, Saver, TaskWritesRequest, WriteResult } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import { type Ports, sleep } from "../ports.ts";
import { busy } from "../run/busy.ts";

/** For how long one call is issued again while the store cannot be reached. */
export const writeRetryMs = 30_000;
const firstDelayMs = 20;
const delayMaxMs = 1_000;

export type Answer = readonly WriteResult[] | Promise<readonly WriteResult[]>;

/** True where the store has said yes already. */
export function isTaken(answer: Answer): boolean {
  return !(answer instanceof Promise) && answer?.[0]?.ok === true;
}

/**
 * `first`: the answer to a try that was made before. Throws `FencedOut` and `Conflict`, or what the store said last once it
 * has not done it for `writeRetryMs`.
 */
export async function commitDurably(saver: Saver, commit: Commit, ports: Ports, first?: Answer): Promise<void> {
  await durably(first ?? saver.commit([commit]), () => saver.commit([commit]), ports);
}

export function putWritesDurably(saver: Saver, request: TaskWritesRequest, ports: Ports): Promise<void> {
  return durably(saver.putWrites([request]), () => saver.putWrites([request]), ports);
}

/** `first`: the answer to the first try. */
function durably(first: Answer, again: () => Answer, ports: Ports): Promise<void> {
  let given: Answer | undefined = first;
  return patiently(ports, async () => {
    const answer = given ?? again();
    given = undefined;
    const [result] = await answer;
    if (result?.ok) return;
    throw result ? result.error : new AgentmaticError("Internal", "the store gave no answer for a write");
  });
}

/** Asks again while the store is `busy`. Throws what it said last once that has lasted for `writeRetryMs`. */
export async function patiently<T>(ports: Ports, ask: () => Promise<T>): Promise<T> {
  const startMs = ports.clock.monotonicMs();
  for (let delayMs = firstDelayMs; ; delayMs = Math.min(delayMs * 2, delayMaxMs)) {
    try {
      return await ask();
    } catch (thrown) {
      const failure = AgentmaticError.from(thrown);
      if (!AgentmaticError.is(failure, ...busy) || ports.clock.monotonicMs() - startMs > writeRetryMs) throw failure;
    }
    await sleep(ports.timers, delayMs * (0.5 + ports.random.next() / 2));
  }
}
