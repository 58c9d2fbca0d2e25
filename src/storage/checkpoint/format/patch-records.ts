import type { TaskWrites } from "../saver.ts";

/** The fields of a stored call that identify a patch. */
export interface NamedResult {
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

export function isPatchRecord({ path }: TaskWrites): boolean {
  return path.endsWith(`/${takenPatchPath}`);
}

export function readPatchId({ name, result }: NamedResult): string[] {
  const id = name === patchRecordName ? (result as Partial<PatchRecord> | undefined)?.id : undefined;
  return id === undefined ? [] : [id];
}
