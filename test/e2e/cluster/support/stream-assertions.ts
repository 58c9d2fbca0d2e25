/**
 * Streams relay runs and asserts the event invariants that must hold under any fault (docs/internals/protocol.md, P16).
 */
import { expect } from "vitest";
import { AgentmaticError } from "../../../../src/mod.ts";
import type { RunEvent } from "../../../../src/run/events/run-event.ts";
import type { Runner } from "../../../../src/run/runner-interface.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { type RelayInput, relay, relayResult, relayStart } from "../graphs.ts";
import { bindGraph } from "./bind-graph.ts";
import type { Cluster } from "./cluster.ts";
import { expectResult } from "./load-generator.ts";

export interface Stream {
  readonly runId: string;
  readonly events: RunEvent[];
  /** Resolves when the run ends. */
  readonly done: Promise<void>;
  /** The error that ended the stream early, if any. */
  broken?: AgentmaticError;
}

export async function streamRelay(cluster: Cluster, runner: Runner, runId: string, input: RelayInput): Promise<Stream> {
  const config = { threadId: `t-${runId}`, runId };
  const graph = bindGraph(relay, runner, cluster.saver);
  const handle = await graph.start(relayStart(input), config, ["values", "updates", "custom"]);
  cluster.accepted.push(runId);
  const events: RunEvent[] = [];
  const stream: Stream = { runId, events, done: read() };
  return stream;

  async function read(): Promise<void> {
    try {
      for await (const event of handle.events) events.push(event);
    } catch (thrown) {
      stream.broken = AgentmaticError.from(thrown);
    }
    expectResult(await handle.end, runId, input);
  }
}

/**
 * Asserts that every state arrived once and in order, unless the stream ended with an error. Epochs must not decrease,
 * and an attempt's uncommitted events must be retracted before the next attempt emits.
 */
export function expectEvents({ runId, events, broken }: Stream, input: RelayInput): void {
  const values = events.filter(({ kind }) => kind === "values");
  const seqs = values.map(({ seq }) => seq);
  // One commit for the input, three for each round. Each further attempt may add an empty one to record its progress (P14).
  const emptyCount = seqs.length === 0 ? 0 : seqs.at(-1)! - seqs.length;
  expect(seqs, `${runId}: streamed commits`).toEqual([...new Set(seqs)].sort((a, b) => a - b));
  expect(emptyCount, `${runId}: gaps in ${seqs}`).toBeLessThan(Math.max(1, ...events.map(({ attempt }) => attempt)));
  if (!broken) expect(seqs, `${runId}: streamed commits`).toHaveLength(1 + 3 * input.rounds);
  if (!broken) expect(decodeValue(values.at(-1)!.data), runId).toMatchObject({ sum: relayResult(input).sum });
  const epochs = events.map(({ epoch }) => epoch);
  expect(epochs, `${runId}: epochs`).toEqual(epochs.toSorted((a, b) => a - b));
  const updates = events.filter(({ kind }) => kind === "updates");
  const summary = updates.map(({ seq, node, attempt }) => `${seq} ${node} of attempt ${attempt}`);
  if (!broken) expect(updates.length, `${runId}: ${summary.join(", ")}`).toBe(input.rounds * (input.width + 2));
  expectRetractions(runId, events);
}

/** A round's `begin` is the first of its three commits, after the input's. */
const commitOf = (round: number) => 3 * round - 1;

/** Asserts that uncommitted events are retracted before another attempt emits. Events of committed steps stay valid. */
export function expectRetractions(runId: string, events: readonly RunEvent[]): void {
  let uncommitted: { readonly attempt: number; readonly seq: number } | undefined;
  for (const { kind, attempt, data, seq, durable } of events) {
    if (kind === "retract" && uncommitted && (decodeValue(data) as { attempt: number }).attempt >= uncommitted.attempt)
      uncommitted = undefined;
    if (kind === "values" && durable !== false && uncommitted && seq >= uncommitted.seq) uncommitted = undefined;
    if (kind !== "custom") continue;
    const mayEmit = !uncommitted || uncommitted.attempt === attempt;
    const summary = events.map((event) => `${event.kind} ${event.seq} of ${event.attempt}`).join(", ");
    expect(
      mayEmit,
      `${runId}: attempt ${attempt} emitted before attempt ${uncommitted?.attempt} was retracted: ${summary}`,
    ).toBe(true);
    uncommitted = { attempt, seq: commitOf((decodeValue(data) as { begin: number }).begin) };
  }
}
