/**
 * Delivers missed events to subscribers before newer ones. Live events are lost with a connection or worker, but can be
 * rebuilt from commits.
 */

import type { Saver } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import { rebuildEventsFromCheckpoints } from "../../feed/rebuild-events-from-checkpoints.ts";
import type { Ports } from "../../ports.ts";
import { eventBytes } from "../../run/events/event-backpressure.ts";
import { maxUnreadBytes, type RunEvent } from "../../run/events/run-event.ts";
import { logNames } from "../../run/run-record.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../util/backoff.ts";
import type { RetrySleeper } from "./retry-sleeper.ts";
import type { TrackedRun } from "./tracked-run.ts";

export interface CatchUpOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly sleeper: RetrySleeper;
}

/** Read attempts before subscribers get an error about the missing events. */
const maxAttempts = 6;
const retryBackoff: BackoffPolicy = { initialMs: 50, maxMs: 800 };

/**
 * Replays missed committed events from the store. `hasEnded` means that the run is terminal and no live events will
 * follow.
 */
export async function catchUp(tracked: TrackedRun, hasEnded: boolean, options: CatchUpOptions): Promise<void> {
  const { events, runId, record } = tracked;
  const kinds = events.replayableKinds;
  events.setBehind(false);
  if (kinds.length === 0) return;
  events.startReplay();
  const { saver, ports, sleeper } = options;
  const { durability } = tracked.settings;
  // With `exit` durability there is nothing in the store to replay until the run ends.
  const canReplay = durability !== "exit" || hasEnded;
  for (let tries = 1; ; tries++) {
    try {
      await reconcileUnconfirmedCommits(tracked, hasEnded, saver);
      events.finishReplay(canReplay ? await readMissedCommits(tracked, saver) : []);
      return;
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      ports.logger.log("warn", "Failed to read missed events from the store", { ...logNames(record.spec), code });
      if (tries < maxAttempts && !sleeper.closed) {
        await sleeper.sleep(exponentialDelayMs(retryBackoff, tries - 1));
        continue;
      }
      const text = `Missed events of run ${runId} could not be read from the store. The run continues; join it again.`;
      events.failSubscribers(new AgentmaticError("Unavailable", text, { cause: thrown }));
      events.finishReplay([]);
      return;
    }
  }
}

/** Throws `ResourceExhausted` if the events would not fit a subscriber's buffer. */
async function readMissedCommits({ events, record, settings }: TrackedRun, saver: Saver): Promise<RunEvent[]> {
  const { replayableKinds: kinds, deliveredSeq: seq } = events;
  const upTo = (await saver.head(record.spec.threadId))?.seq ?? 0;
  // Usually nothing was missed. Returning early also avoids failing on a corrupt checkpoint.
  if (upTo <= seq) return [];
  const after = seq > 0 ? ({ seq: seq + 1, kind: "updates", nth: 0 } as const) : undefined;
  const range = { kinds, subgraphs: settings.subgraphs === true, after, upTo };
  const missed: RunEvent[] = [];
  let bytes = 0;
  for await (const { event } of rebuildEventsFromCheckpoints(saver, record.spec, range)) {
    missed.push(event);
    bytes += eventBytes(event);
    if (bytes > maxUnreadBytes) {
      const text = `Cannot replay the run's events: over ${maxUnreadBytes} bytes were missed. Read the current state with getState().`;
      throw new AgentmaticError("ResourceExhausted", text);
    }
  }
  return missed;
}

/**
 * With `async` and `exit` durability, events are sent before their commits are durable. This retracts the commits that
 * were lost with their attempt, and throws `Unavailable` while others are still being written.
 */
async function reconcileUnconfirmedCommits(tracked: TrackedRun, hasEnded: boolean, saver: Saver): Promise<void> {
  const { durability = "sync" } = tracked.settings;
  if (durability === "sync") return;
  const { events, runId, record } = tracked;
  if (events.hasUnconfirmedCommits) {
    const state = (await saver.getRun(runId))?.state ?? record.state;
    // A finished `exit` run has stored only its last checkpoint, so all earlier events count as lost.
    const attempt = hasEnded && durability === "exit" ? state.attempt + 1 : state.attempt;
    if (state.claimSeq !== null) events.retractLostCommits(attempt, state.claimSeq);
  }
  if (durability === "exit") return;
  const head = await saver.head(record.spec.threadId);
  // Read after the awaits: the event that triggered this catch-up is buffered only after it starts.
  const { firstBufferedSeq } = events;
  if (firstBufferedSeq === undefined || (head?.seq ?? 0) >= firstBufferedSeq - 1) return;
  throw new AgentmaticError(
    "Unavailable",
    "Cannot replay the run's events yet: earlier checkpoints are still being saved. Retry shortly.",
  );
}
