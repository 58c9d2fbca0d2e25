/** The pending writes that `ctx.patched` stores. Coordinators read them too, to keep a run from workers that would ignore them. */
import { releasePatchIds } from "../../../run/versions/patch-needs.ts";
import { decodeValue } from "../codec/state-codec.ts";
import { isDone } from "../commit-types.ts";
import type { TaskWrites } from "../saver.ts";

/** The fields of a stored call that identify a patch. */
interface NamedResult {
  readonly name?: string | undefined;
  readonly result?: unknown;
}

/** Only the first `true` of a patch is stored. Whatever made an earlier call false is in the store already. */
export interface PatchRecord {
  readonly id: string;
  /** The number of the first call that was true. */
  readonly trueFrom: number;
}

export const patchRecordName = "ctx.patched";
/** Ends the path of a taken patch's record, so that finding those records decodes no other write. */
export const takenPatchPath = "~patch";

/** Returns the IDs of the patches that a step has taken while they were not retired. */
export function listTakenPatches(writes: readonly TaskWrites[]): string[] {
  return writes
    .filter((write) => isPatchRecord(write) && isDone(write))
    .flatMap(({ data }) => readPatchId(decodeValue(data) as NamedResult))
    .filter((id) => !releasePatchIds.includes(id));
}

export function isPatchRecord({ path }: TaskWrites): boolean {
  return path.endsWith(`/${takenPatchPath}`);
}

export function readPatchId({ name, result }: NamedResult): string[] {
  const id = name === patchRecordName ? (result as Partial<PatchRecord> | undefined)?.id : undefined;
  return id === undefined ? [] : [id];
}
