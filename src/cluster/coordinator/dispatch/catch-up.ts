/**
 * Delivers missed events to subscribers before newer ones. Live events are lost with a connection or worker, but the
 * store has the committed ones, and the run's worker the provisional ones.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { eventBytes } from "../../../run/events/event-backpressure.ts";
import { hasProvisionalKind, maxUnreadBytes, type RunEvent } from "../../../run/events/run-event.ts";
import { isRepeatedAttempt, logNames } from "../../../run/run-record.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { createNotice } from "../../../storage/feed/notices.ts";
import { rebuildEventsFromCheckpoints } from "../../../storage/feed/rebuild-events-from-checkpoints.ts";
import type { MissedEvents } from "../../../storage/feed/run-event-stream.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";
import type { Fleet } from "../workers/fleet.ts";
import type { RetrySleeper } from "./retry-sleeper.ts";

export interface CatchUpOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly sleeper: RetrySleeper;
  readonly fleet: Fleet;
}

/** Read attempts before subscribers get an error about the missing events. */
const maxAttempts = 6;
const missedReason = "events-missed";
const retryBackoff: BackoffPolicy = { initialMs: 50, maxMs: 800 };
const maxReconnectWaitMs = 1_000;

/** `hasEnded` means that the run's record is terminal and no live events will follow. Never rejects. */
export async function catchUp(tracked: TrackedRun, hasEnded: boolean, options: CatchUpOptions): Promise<void> {
  const { events } = tracked;
  events.setBehind(false);
  if (events.kinds.length === 0) return;
  await events.catchUp(async () => {
    // The worker is asked last, so that no commit can overtake the tokens that precede it.
    const stored = await readStore(tracked, hasEnded, options);
    const found = await readWorker(tracked, hasEnded, options);
    const asksAgain = !found.worker?.replayed && (await waitForReconnection(tracked, options));
    return { ...stored, ...(asksAgain ? await readWorker(tracked, hasEnded, options) : found) };
  });
}

/** A worker whose connection has just broken still has its tokens. Returns whether there was a reconnection to wait for. */
export async function waitForReconnection(
  { events, record }: TrackedRun,
  { fleet, sleeper }: CatchUpOptions,
): Promise<boolean> {
  const { owner } = record.state;
  if (owner === null || !hasProvisionalKind(events.kinds)) return false;
  let waitedMs = 0;
  while (fleet.isReconnectingTo(owner) && waitedMs < maxReconnectWaitMs && !sleeper.closed) {
    await sleeper.sleep(retryBackoff.initialMs);
    waitedMs += retryBackoff.initialMs;
  }
  return waitedMs > 0;
}

async function readWorker(
  tracked: TrackedRun,
  hasEnded: boolean,
  { fleet, sleeper }: CatchUpOptions,
): Promise<MissedEvents> {
  const { events, runId, phase, record } = tracked;
  const { attempt, owner, claimSeq } = record.state;
  const hasWorker = hasEnded ? claimSeq !== null : phase === "placed";
  if (!hasWorker || !hasProvisionalKind(events.kinds) || events.isReadOutdated) return {};
  const link = hasEnded ? fleet.healthyLink(owner ?? "") : tracked.link;
  const replayed = await link?.replay({ runId, attempt, events: events.kinds, after: events.deliveredNumber });
  if (!replayed && !hasEnded) {
    // After a broken connection, the run is soon either attached to again or handed off.
    const isOnWorker = () => tracked.phase === "placed" && tracked.record.state.attempt === attempt;
    while (isOnWorker() && !link?.view?.healthy && !events.isReadOutdated && !sleeper.closed)
      await sleeper.sleep(retryBackoff.initialMs);
    if (!isOnWorker()) return {};
  }
  return { worker: { attempt, replayed, hasEnded } };
}

async function readStore(tracked: TrackedRun, hasEnded: boolean, options: CatchUpOptions): Promise<MissedEvents> {
  const { events, runId, record } = tracked;
  const { saver, ports, sleeper } = options;
  // With `exit` durability there is nothing in the store to replay until the run ends.
  const canReplay = tracked.settings.durability !== "exit" || hasEnded;
  for (let tries = 1; ; tries++) {
    try {
      const earlierAttempts = await findEarlierAttemptsGap(tracked, saver);
      if (events.replayableKinds.length === 0) return { earlierAttempts };
      await reconcileUnconfirmedCommits(tracked, hasEnded, saver);
      return { earlierAttempts, committed: canReplay ? await readMissedCommits(tracked, saver) : [] };
    } catch (thrown) {
      const { code, details } = AgentmaticError.from(thrown);
      ports.logger.log("warn", "Failed to read missed events from the store", { ...logNames(record.spec), code });
      if (tries < maxAttempts && !sleeper.closed && details.reason !== missedReason) {
        await sleeper.sleep(exponentialDelayMs(retryBackoff, tries - 1));
        continue;
      }
      const text = `Missed events of run ${runId} could not be read from the store. The run continues; join it again.`;
      events.failSubscribers(
        new AgentmaticError("Unavailable", text, { cause: thrown, details: { reason: missedReason } }),
      );
      return {};
    }
  }
}

/** Returns a gap if earlier attempts finished a step. Its provisional events were lost with their worker. */
async function findEarlierAttemptsGap(
  { events, runId, record }: TrackedRun,
  saver: Saver,
): Promise<RunEvent | undefined> {
  if (!isRepeatedAttempt(record.state) || !events.hasLateSubscribers) return undefined;
  const { spec, state, headSeq } = (await saver.getRun(runId)) ?? record;
  const seq = state.status === "queued" ? headSeq : state.claimSeq;
  const [last] = seq ? await saver.commits({ threadId: spec.threadId, afterSeq: seq - 1, limit: 1 }) : [];
  if (last?.checkpoint.runId !== runId) return undefined;
  if (!last.hollow && last.checkpoint.ns === "" && decodeBody(last.checkpoint).source === "input") return undefined;
  const stamp = { epoch: last.epoch, index: 2 ** 32, afterSeq: last.seq - 1 };
  return { ...createNotice("gap", runId, last.epoch, { attempt: state.attempt - 1 }), stamp };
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
      throw new AgentmaticError("ResourceExhausted", text, { details: { reason: missedReason } });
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
