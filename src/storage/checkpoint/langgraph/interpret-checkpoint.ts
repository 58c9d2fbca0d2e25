/**
 * Interprets a LangGraph.js checkpoint without its graph, from the channel names that `StateGraph` generates. This serves
 * the checkpoints that no worker has published: those of subgraphs, imported threads and release 0.1. The values omit
 * what needs the graph's reducers: pending writes, and any `DeltaChannel` whose value no worker has stored.
 */
import { isObject } from "../../../run/request/field-validators.ts";
import { applyByteDeltas } from "../../../util/byte-deltas.ts";
import type { OpenInterrupt } from "../format/decode-stored-interrupts.ts";
import type { HostedTask } from "../format/hosted-graph-checkpoint-copy.ts";
import type { Checkpoint, StoredCheckpoint, TaskWrites } from "../saver.ts";
import { unpackValue } from "./channel-value-codec.ts";
import { unpackEnvelope } from "./multi-value-envelope.ts";
import { parseSerialized } from "./plain-message-conversion.ts";
import { unpackWrites } from "./writes-envelope.ts";

export interface CheckpointOrigin {
  readonly source: string;
  /** The run that wrote the checkpoint. Workers before release 0.4 did not record it. */
  readonly runId: string | undefined;
  readonly atMs: number | undefined;
}

export interface InterpretedCheckpoint extends CheckpointOrigin {
  readonly values: Readonly<Record<string, unknown>>;
  /** A task that has written nothing yet has an empty ID. */
  readonly tasks: readonly HostedTask[];
}

/** Starts the name of the channel in which a worker stores the value of a subgraph's `DeltaChannel`. */
export const deltaValuePrefix = "__agentmatic_value__:";

const internalChannel = /^(branch:|join:|start:|__(?!end__$|root__$))/;

/** @throws `DataLoss` if the checkpoint is corrupt. */
export function interpretCheckpoint({ checkpoint, writes }: StoredCheckpoint): InterpretedCheckpoint {
  const channels = Object.keys(checkpoint.values).map((name) => [name, readChannel(checkpoint, name)] as const);
  const scheduled = channels.flatMap(([name, value]) => scheduledTasks(name, value));
  const deltaValues = channels
    .filter(([name]) => name.startsWith(deltaValuePrefix))
    .map(([name, value]) => [name.slice(deltaValuePrefix.length), value] as const);
  return {
    ...readOrigin(checkpoint),
    values: Object.fromEntries([...channels, ...deltaValues].filter(([name]) => !internalChannel.test(name))),
    tasks: matchTasks(scheduled, writes),
  };
}

/** @throws `DataLoss` if the checkpoint is corrupt. */
export function readOrigin({ body, checkpointId, atMs }: Checkpoint): CheckpointOrigin {
  const { head, values } = unpackEnvelope<{ ts: string; runId?: string }>(body, `checkpoint ${checkpointId}`);
  const metadata = values[0] && parseSerialized(values[0]);
  // A checkpoint that was imported from LangGraph's server names its run in the metadata.
  const { source = "loop", run_id } = isObject(metadata) ? metadata : {};
  return {
    source: String(source),
    runId: head.runId ?? (typeof run_id === "string" ? run_id : undefined),
    atMs: Date.parse(head.ts) || atMs,
  };
}

/** Returns what a task wrote to the state, or undefined if it has not finished. */
export function readTaskResult(writes: readonly TaskWrites[], taskId: string): object | undefined {
  const written = writes.filter((write) => write.taskId === taskId && write.kind === "done").flatMap(readWrites);
  if (written.length === 0) return undefined;
  return Object.fromEntries(written.filter(([channel]) => !internalChannel.test(channel)));
}

function readChannel({ values, pieces }: Checkpoint, name: string): unknown {
  const packed = applyByteDeltas(values[name]!, Object.hasOwn(pieces, name) ? pieces[name]! : [], name);
  return parseSerialized(unpackValue(packed, name));
}

interface ScheduledTask {
  readonly name: string;
  /** The second element of LangGraph's task path: the node's name, or the padded index of a `Send`. */
  readonly pathKey: string;
}

/** Returns the tasks that a channel's value triggers. */
function scheduledTasks(channel: string, value: unknown): ScheduledTask[] {
  const items = Array.isArray(value) ? value.flat() : [];
  if (channel === "__pregel_tasks") {
    return items
      .filter(isObject)
      .map(({ node }, index) => ({ name: String(node), pathKey: `${index}`.padStart(10, "0") }));
  }
  const [kind, sources = "", name = kind!] = channel.split(":");
  const isJoinComplete = kind === "join" && sources.split("+").every((source) => items.includes(source));
  return kind === "__start__" || kind === "branch" || isJoinComplete ? [{ name, pathKey: name }] : [];
}

function matchTasks(scheduled: readonly ScheduledTask[], writes: readonly TaskWrites[]): HostedTask[] {
  // Imported writes may have no task path, so their interrupts are assigned to the tasks in order.
  const pathless = writes.filter(({ kind, path }) => kind === "interrupt" && path === "");
  return scheduled.map(({ name, pathKey }) => {
    const id = (writes.find(({ path }) => path.split(", ")[1] === pathKey) ?? pathless.shift())?.taskId ?? "";
    const read = (kind: TaskWrites["kind"]) =>
      writes.filter((write) => write.taskId === id && write.kind === kind).flatMap(readWrites);
    const result = readTaskResult(writes, id);
    const error = read("error")[0]?.[1];
    return {
      id,
      name,
      interrupts: read("interrupt").flatMap(([, raised]) => raised as OpenInterrupt),
      ...(isObject(error) ? { error: String(error.message) } : {}),
      ...(result && { result }),
    };
  });
}

function readWrites({ data }: TaskWrites): [channel: string, value: unknown][] {
  const { head, values } = unpackWrites(data);
  return head.writes.map(([, channel], index) => [channel, parseSerialized(values[index]!)]);
}
