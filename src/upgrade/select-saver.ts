/**
 * Graphs with only a checkpointer can share a store although only some of them encrypt or compress. The migration therefore lists what is
 * stored without decrypting it, and converts each thread with the saver that fits it.
 */

import { AgentmaticError } from "../errors.ts";
import { eachDocumentPage } from "../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../run/store/document-store-interface.ts";
import { maxRunsPerQuery } from "../run/store/run-store-interface.ts";
import type { Saver } from "../storage/checkpoint/saver.ts";
import { compressed } from "../storage/saver-wrappers/compression/compressed-saver.ts";
import { isEncrypted, keyIdOf } from "../storage/saver-wrappers/encryption/cipher.ts";
import { encryptedStoreOf, transformsOf } from "../storage/saver-wrappers/transform/content-transform-interface.ts";
import type { MigrationContext } from "./migration-step.ts";

export interface OldDocument {
  /** Decrypted. */
  readonly document: StoredDocument;
  /** Has the saver of the document's thread. */
  readonly context: MigrationContext;
}

const decompressingSavers: WeakMap<Saver, Saver> = new WeakMap();

/** An app refuses to start on a store with runs that it cannot read, so whatever an app has left in a mixed store is plain. */
export async function withMainSaver(context: MigrationContext): Promise<MigrationContext> {
  const raw = rawStoreOf(context);
  if (raw === context.saver) return context;
  const sample = await raw.listRuns({ limit: maxRunsPerQuery, omitInput: true, strict: false });
  const hasPlainRuns = sample.some(({ spec }) => !spec.settings || !isEncrypted(spec.settings));
  return hasPlainRuns ? { ...context, saver: raw, encryptingSaver: context.saver } : context;
}

export function rawStoreOf({ saver }: MigrationContext): Saver {
  return encryptedStoreOf(saver)?.ciphertext ?? saver;
}

/**
 * Returns the context in which to convert a run or a document.
 *
 * @param stored The run's settings or the document's value, from the raw store.
 * @throws `FailedPrecondition` if its key is missing.
 */
export function selectSaver(context: MigrationContext, name: string, stored: Uint8Array | undefined): MigrationContext {
  if (!stored || !isEncrypted(stored)) return { ...context, saver: decompressing(rawStoreOf(context)) };
  const [saver, keyId] = [context.encryptingSaver ?? context.saver, keyIdOf(stored)];
  if (encryptedStoreOf(saver)?.keyIds.includes(keyId!)) return { ...context, saver: decompressing(saver) };
  const text = `${name} is encrypted with the key "${keyId}". Add it to AGENTMATIC_ENCRYPTION_KEYS, or call setup() on the saver that encrypted() returns.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

/** Yields the documents of a collection that has been encrypted like its threads. It leaves out those that do not decrypt. */
export async function* eachOldDocumentPage(
  context: MigrationContext,
  prefix: string,
  limit: number,
): AsyncGenerator<OldDocument[], void> {
  for await (const page of eachDocumentPage(rawStoreOf(context), prefix, { limit, strict: false })) {
    const read = page.map(async (stored) => {
      const own = selectSaver(context, `The document ${stored.key}`, stored.value);
      const document = await own.saver.getDocument(stored.key).catch(ignoreDataLoss);
      return document ? { document, context: own } : [];
    });
    yield (await Promise.all(read)).flat();
  }
}

/** Without this, a thread whose waits were compressed would pass for corrupt. */
function decompressing(saver: Saver): Saver {
  if (transformsOf(saver).includes("compressed")) return saver;
  if (!decompressingSavers.has(saver)) decompressingSavers.set(saver, compressed(saver, { minBytes: 2 ** 30 }));
  return decompressingSavers.get(saver)!;
}

function ignoreDataLoss(thrown: unknown): undefined {
  if (AgentmaticError.is(thrown, "DataLoss")) return undefined;
  throw thrown;
}
