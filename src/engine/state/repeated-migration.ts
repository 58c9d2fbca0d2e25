/**
 * Keeps `migrate` from converting a value twice. Hashes and names have no order, so after a rollback the newer version
 * migrates the thread again, although the channels that the older one never wrote already have the new shape.
 */

import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { CheckpointBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import type { Snapshot } from "./in-memory-snapshot.ts";

type Migrated = CheckpointBody["migrated"];

/** How many versions a rollback can pass through before the first is forgotten. */
const maxVersions = 4;

/** Records that all stored channels have the shape of the version that the thread is leaving. */
export function recordMigrated(
  { version, migrated = [] }: CheckpointBody,
  to: string,
  channels: readonly string[],
): Migrated {
  const others = migrated.filter(([other]) => other !== to);
  return version === undefined ? others : [...others, [version, channels] as const].slice(-maxVersions);
}

export function forgetWritten(migrated: Migrated, written: readonly string[]): Migrated {
  const remaining = migrated
    ?.map(([version, channels]) => [version, channels.filter((name) => !written.includes(name))] as const)
    .filter(([, channels]) => channels.length > 0);
  return remaining?.length ? remaining : undefined;
}

/**
 * Calls `migrate`, but keeps the stored value of an already migrated channel if each call would change it again. A
 * conversion that is safe to repeat still applies, because it may derive the channel from one that has changed.
 */
export function migrateOnce(
  input: Snapshot,
  alreadyMigrated: readonly string[],
  migrate: (from: Snapshot) => Snapshot,
): Snapshot {
  if (alreadyMigrated.length === 0) return migrate(input);
  const once = migrate(input);
  try {
    // A copy, in case `migrate` changes its argument.
    const values = decodeValue(encodeValue({ ...input.values, ...once.values })) as Snapshot["values"];
    const twice = migrate({ ...input, values });
    const unstable = alreadyMigrated.filter((name) => !isEqual(once.values[name], twice.values[name]));
    return {
      ...once,
      values: { ...once.values, ...Object.fromEntries(unstable.map((name) => [name, input.values[name]])) },
    };
  } catch {
    // `migrate` accepted the stored values but rejects its own output, so the stored values still needed converting.
    return once;
  }
}

function isEqual(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true;
  const [left, right] = [encodeValue(a), encodeValue(b)];
  return left.length === right.length && left.every((byte, index) => byte === right[index]);
}
