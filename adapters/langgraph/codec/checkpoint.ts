/** Converts between LangGraph checkpoints and stored checkpoints. Only the channels that changed are written. */
import type {
  ChannelVersions,
  Checkpoint,
  CheckpointMetadata,
  SerializerProtocol,
} from "@langchain/langgraph-checkpoint";
import { isObject } from "../../../src/run/request/field-validators.ts";
import { setOwn } from "../../../src/storage/checkpoint/codec/own-property-access.ts";
import {
  computeDelta,
  packValue,
  rebuildChannel,
  type StoredChannel,
  unpackValue,
} from "../../../src/storage/checkpoint/langgraph/channel-value-codec.ts";
import {
  corruptDataError,
  type Envelope,
  packEnvelope,
  unpackEnvelope,
} from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";
import type { NewCheckpoint, Checkpoint as Stored } from "../../../src/storage/checkpoint/saver.ts";
import { deserializeValue } from "./deserialize-value.ts";

type Versions = Readonly<Record<string, number | string>>;

interface BodyHeader {
  readonly v: number;
  readonly ts: string;
  readonly versions: Versions;
  readonly seen: Readonly<Record<string, Versions>>;
  /**
   * Set in a copy that keeps the task and interrupt IDs of its original. LangGraph derives those from `checkpoint.id`,
   * so it is given this ID there, and the copy's own ID in the tuple's config.
   */
  readonly originalId?: string;
  /** The hosted run that wrote the checkpoint. The stored row names only a claim, which a copy of the thread replaces. */
  readonly runId?: string | undefined;
}

/** A checkpoint's stored channels, which its children reuse or extend with deltas. */
export interface CheckpointChannels {
  readonly checkpointId: string;
  readonly versions: Versions;
  readonly channels: ReadonlyMap<string, StoredChannel>;
}

/** A checkpoint after serialization, so that unserializable state fails before the thread is claimed. */
export interface SerializedCheckpoint {
  readonly checkpointId: string;
  readonly step: number;
  readonly versions: Versions;
  readonly body: Uint8Array;
  /** The encoded values of the channels that changed. */
  readonly changed: ReadonlyMap<string, Uint8Array>;
  readonly unchanged: ReadonlyMap<string, unknown>;
  /** Channels whose new version has no value. */
  readonly emptied: ReadonlySet<string>;
  /** Whether the checkpoint is a fork's copy of a sibling checkpoint. */
  readonly isCopy?: boolean;
  /** Whether a first checkpoint stores its unwritten channels too. The service cannot ask a hosted graph for their defaults. */
  readonly keepsDefaults?: boolean;
}

export async function serializeCheckpoint(
  checkpoint: Checkpoint,
  metadata: CheckpointMetadata,
  newVersions: ChannelVersions,
  serde: SerializerProtocol,
  origin: Pick<BodyHeader, "originalId" | "runId"> = {},
): Promise<SerializedCheckpoint> {
  const { v, id, ts, channel_values: values, channel_versions: versions, versions_seen: seen } = checkpoint;
  const changed = new Map<string, Uint8Array>();
  const unchanged = new Map<string, unknown>();
  const emptied = new Set<string>();
  for (const channel of Object.keys(newVersions)) if (!Object.hasOwn(values, channel)) emptied.add(channel);
  await Promise.all(
    Object.entries(values).map(async ([channel, value]) => {
      if (!Object.hasOwn(newVersions, channel)) unchanged.set(channel, value);
      else changed.set(channel, packValue(await serde.dumpsTyped(value)));
    }),
  );
  const head: BodyHeader = { v, ts, versions, seen, ...origin };
  const body = packEnvelope(head, [await serde.dumpsTyped(metadata)]);
  const step = Math.max(0, (metadata.step ?? -1) + 1);
  const isCopy = metadata.source === "fork";
  const keepsDefaults = origin.runId !== undefined;
  return { checkpointId: id, step, versions, body, changed, unchanged, emptied, isCopy, keepsDefaults };
}

export interface BuiltCheckpoint {
  readonly checkpoint: NewCheckpoint;
  readonly channels: CheckpointChannels;
}

/** Builds the checkpoint to store at commit `seq`, reusing the values of `parent` if it is available. */
export async function buildCheckpoint(
  serialized: SerializedCheckpoint,
  location: Pick<NewCheckpoint, "ns" | "parentId" | "runId" | "atMs">,
  seq: number,
  parent: CheckpointChannels | undefined,
  serde: SerializerProtocol,
): Promise<BuiltCheckpoint> {
  const channels = new Map<string, StoredChannel>();
  const values: Record<string, Uint8Array> = {};
  const changes: Record<string, Uint8Array> = {};
  for (const [channel, packed] of serialized.changed) {
    const before = parent?.channels.get(channel);
    const delta = before && computeDelta(before, packed);
    if (before && delta) {
      setOwn(changes, channel, delta);
      const deltaBytes = before.deltaBytes + delta.length;
      channels.set(channel, { ...before, packed, deltas: [...before.deltas, seq], deltaBytes });
    } else {
      setOwn(values, channel, packed);
      channels.set(channel, { packed, version: seq, fullBytes: packed.length, deltas: [], deltaBytes: 0 });
    }
  }
  for (const [channel, stored] of parent?.channels ?? []) {
    if (channels.has(channel) || serialized.emptied.has(channel)) continue;
    const version = serialized.versions[channel];
    if (version !== undefined && version === parent?.versions[channel]) channels.set(channel, stored);
  }
  // A fork's copy has its sibling's values, which the parent may lack, so they are written in full.
  for (const [channel, value] of serialized.unchanged) {
    if (channels.has(channel) || (location.parentId === null && !serialized.isCopy && !serialized.keepsDefaults))
      continue;
    const packed = packValue(await serde.dumpsTyped(value));
    setOwn(values, channel, packed);
    channels.set(channel, { packed, version: seq, fullBytes: packed.length, deltas: [], deltaBytes: 0 });
  }
  const versions = Object.fromEntries([...channels].map(([channel, { version }]) => [channel, version]));
  const deltas = [...channels].flatMap(([channel, { deltas: seqs }]) =>
    seqs.length > 0 ? [[channel, seqs] as const] : [],
  );
  const checkpoint: NewCheckpoint = {
    ...location,
    checkpointId: serialized.checkpointId,
    step: serialized.step,
    versions,
    values,
    ...(deltas.length > 0 ? { deltas: Object.fromEntries(deltas) } : {}),
    ...(Object.keys(changes).length > 0 ? { changes } : {}),
    body: serialized.body,
  };
  return { checkpoint, channels: { checkpointId: serialized.checkpointId, versions: serialized.versions, channels } };
}

/** @throws `DataLoss` if the body does not have the shape that `serializeCheckpoint` writes. */
function decodeBody({ body, checkpointId }: Stored): Envelope<BodyHeader> {
  const parts = unpackEnvelope<BodyHeader>(body, `checkpoint ${checkpointId}`);
  const { versions, seen } = parts.head;
  if (isObject(versions) && isObject(seen) && Object.values(seen).every(isObject) && parts.values.length > 0)
    return parts;
  throw corruptDataError(`checkpoint ${checkpointId}`);
}

export function readChannels(stored: Stored): CheckpointChannels {
  const { head } = decodeBody(stored);
  const channels = Object.entries(stored.versions).map(([channel, version]): [string, StoredChannel] => {
    const full = stored.values[channel]!;
    const pieces = Object.hasOwn(stored.pieces, channel) ? stored.pieces[channel]! : [];
    const deltas = stored.deltas && Object.hasOwn(stored.deltas, channel) ? stored.deltas[channel]! : [];
    return [channel, rebuildChannel(channel, version, full, deltas, pieces)];
  });
  return { checkpointId: stored.checkpointId, versions: head.versions, channels: new Map(channels) };
}

export function readVersions(stored: Stored): Versions {
  return decodeBody(stored).head.versions;
}

export async function readMetadata(stored: Stored, serde: SerializerProtocol): Promise<CheckpointMetadata> {
  const [typed] = decodeBody(stored).values;
  return (await deserializeValue(serde, typed!, `checkpoint ${stored.checkpointId}`)) as CheckpointMetadata;
}

export async function deserializeCheckpoint(
  stored: Stored,
  loadedChannels: CheckpointChannels,
  serde: SerializerProtocol,
): Promise<Checkpoint> {
  const { head } = decodeBody(stored);
  const values = await Promise.all(
    [...loadedChannels.channels].map(async ([channel, { packed }]): Promise<[string, unknown]> => {
      return [channel, await deserializeValue(serde, unpackValue(packed, channel), `channel ${channel}`)];
    }),
  );
  return {
    v: head.v,
    id: head.originalId ?? stored.checkpointId,
    ts: head.ts,
    channel_values: Object.fromEntries(values),
    channel_versions: { ...head.versions },
    versions_seen: Object.fromEntries(Object.entries(head.seen).map(([node, seen]) => [node, { ...seen }])),
  };
}
