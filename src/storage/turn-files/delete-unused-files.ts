/** Deletes the files that nothing on their thread refers to (mark and sweep). `turn-files.ts` explains why a turn may start meanwhile. */
import { deleteIfUnchanged, isUnreadable, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import { eachRun } from "../../run/store/run-store-interface.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import { decodeChannelValues } from "../checkpoint/format/decode-channel-values.ts";
import { eachCheckpoint } from "../checkpoint/read/each-checkpoint.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { FileKeys, parsePieceKey, readFileText } from "./file-documents.ts";
import { type FileReference, fileTag, findItems, isFileReference } from "./file-references.ts";
import { parseBlock } from "./list-blocks.ts";

const runsPerPage = 20;

/** @param deletedRunIds Are about to be deleted, so their references do not count. */
export function deleteUnusedFiles(saver: Saver, threadId: string, deletedRunIds: readonly string[]): Promise<void> {
  const keys = new FileKeys(threadId);
  return retryOnConflict(async () => {
    const versions = await keys.listVersions(saver);
    if (versions.size === 0) return;
    const used = await findUsedNames(saver, threadId, new Set(deletedRunIds));
    const unused = [...versions].filter(([key]) => key !== keys.salt && !used.has(parsePieceKey(key)?.name));
    if (unused.length === 0 && used.size > 0) return;
    if (versions.has(keys.salt)) await saver.deleteDocument(keys.salt, versions.get(keys.salt)!);
    for (const [key, version] of unused) await deleteIfUnchanged(saver, { key, version });
  });
}

/** A queued run has only its input, and an imported thread has only checkpoints. */
async function findUsedNames(
  saver: Saver,
  threadId: string,
  deletedRunIds: ReadonlySet<string>,
): Promise<Set<string | undefined>> {
  const names = new Set<string | undefined>();
  const blocks = new Map<string, FileReference>();
  const mark = (value: unknown) => {
    for (const reference of findItems(value, isFileReference)) {
      names.add(reference[fileTag]);
      if (reference.isBlock) blocks.set(`${reference[fileTag]}/${reference.length}`, reference);
    }
  };
  for await (const { spec } of eachRun(saver, { threadId, limit: runsPerPage }))
    if (!deletedRunIds.has(spec.runId) && spec.input.length > 0) mark(decodeValue(spec.input));
  for await (const { checkpoint, writes } of eachCheckpoint(saver, threadId)) {
    if (deletedRunIds.has(checkpoint.runId)) continue;
    mark(decodeChannelValues(checkpoint));
    for (const { data } of writes) if (data.length > 0) mark(decodeValue(data));
  }
  // The iteration includes the blocks that it adds.
  for (const block of blocks.values()) mark(await readBlock(saver, threadId, block));
  return names;
}

/** No turn can reach a file through a block that is missing or unreadable, and such a block must not stop the thread's expiry. */
async function readBlock(saver: Saver, threadId: string, block: FileReference): Promise<unknown[]> {
  try {
    return parseBlock((await readFileText(saver, new FileKeys(threadId), block)) ?? "[]");
  } catch (thrown) {
    if (isUnreadable(thrown) || thrown instanceof SyntaxError) return [];
    throw thrown;
  }
}
