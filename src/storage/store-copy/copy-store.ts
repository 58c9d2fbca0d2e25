/** Copies every row of a stopped store to an empty one. It reads whole tables, so it needs no list of the kinds of document. */

import { AgentmaticError } from "../../errors.ts";
import { checkStoreRegion } from "../../run/residency/enforcement-points.ts";
import { expandRule } from "../../run/residency/rule.ts";
import { decodeRule, threadRulePrefix } from "../../run/residency/thread-rule-store.ts";
import type { Zones } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import { type CollectionName, type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { decodeCatalog } from "../../run/versions/graph-version-catalog.ts";
import { eachItem, eachPage } from "../../util/each-page.ts";
import { migratingFormat, storeFormat } from "../checkpoint/store-format.ts";
import { collectionPolicies } from "../retention/collections/collection-policies.ts";
import { type CollectionPolicy, isOwnedPolicy } from "../retention/collections/collection-policy.ts";
import type { KeyRing } from "../saver-wrappers/encryption/key-ring.ts";
import {
  type CopyableSaver,
  copyMarkerKey,
  pageSize,
  type StoreRows,
  type Table,
  tables,
} from "./bulk-access-interface.ts";
import { RowRecoder } from "./row-recoder.ts";

export interface StoreCopyOptions {
  /** Decrypts the source's encrypted rows, and encrypts the whole target. */
  readonly keys: KeyRing | undefined;
  readonly zones: Zones;
  readonly onProgress: (table: Table, copied: number, total: number) => void;
}

export type RowCounts = Readonly<Record<Table, number>>;

/**
 * Takes savers without wrappers, and returns the counts that both stores have. A copy that was interrupted starts over, because the
 * source may have been used since. The copy of an earlier release's store is marked as not yet migrated.
 *
 * @throws `FailedPrecondition` if the target holds other data or the source changes, `ResidencyViolation` if a rule excludes the
 * target, or `DataLoss` if a row is corrupt or the counts differ.
 */
export async function copyStore(from: CopyableSaver, to: CopyableSaver, options: StoreCopyOptions): Promise<RowCounts> {
  const recoder = new RowRecoder(options.keys, to);
  const isCurrent = (await from.formatAccess.open()) === storeFormat;
  await to.formatAccess.open();
  for (const { bulk } of [from, to]) bulk.raiseTimeout?.();
  const revision = await from.bulk.revision();
  const [source, target] = await Promise.all([from.identity(), to.identity()]);
  if (source.id === target.id) throw refusal("The source and the target are the same store.");
  if (await from.getDocument(copyMarkerKey)) throw refusal("The source is itself an unfinished copy.");
  if (source.zone !== target.zone)
    throw refusal(
      `The source has zone "${source.zone}" and the target "${target.zone}". Use a new target of the same zone.`,
    );
  // A store without a region holds no restricted data.
  if (source.region !== "" && source.region !== target.region) {
    for await (const rule of eachRule(from, recoder))
      checkStoreRegion(rule && expandRule(rule, options.zones), target.region);
  }
  await claimTarget(to, source.id);
  await to.formatAccess.write(isCurrent ? storeFormat : migratingFormat);

  const totals = await countRows(from);
  const copy = async <Row>(
    table: Table,
    pages: AsyncIterable<readonly Row[]>,
    recode: (row: Row) => Row | Promise<Row>,
    insert: (rows: readonly Row[]) => Promise<unknown>,
  ) => {
    let copied = 0;
    for await (const page of pages) {
      await insert(await Promise.all(page.map(recode, recoder)));
      copied += page.length;
      options.onProgress(table, copied, totals[table]);
    }
  };
  const { list } = from.bulk;
  const { insert } = to.bulk;
  await copy("threads", eachPage(list.threads), (row) => row, insert.threads);
  await copy("runs", eachRunPage(from), recoder.run, insert.runs);
  await copy("checkpoints", eachCheckpointPage(from), recoder.checkpoint, insert.checkpoints);
  await copy("writes", eachPage(list.writes), recoder.write, insert.writes);
  if (totals.messages > 0) await copy("messages", eachPage(list.messages), recoder.message, insert.messages);
  await copy("documents", eachPage(list.documents), recoder.document, (rows) =>
    Promise.all(rows.map((row) => writeDocument(to, { ...row, key: row.key as DocumentKey, expected: null }))),
  );

  if ((await from.bulk.revision()) !== revision)
    throw refusal("The source changed during the copy. Stop every process that uses it, and copy again.");
  const copied = await countRows(to);
  for (const table of tables) {
    const count = table === "documents" ? copied[table] - 1 : copied[table];
    if (count !== totals[table])
      throw new AgentmaticError(
        "DataLoss",
        `The source has ${totals[table]} ${table}, but the target has ${count}. Do not use the target.`,
      );
  }
  await to.deleteDocument(copyMarkerKey, source.id);
  return totals;
}

/** The marker's version names the source. It proves that the target holds only what an earlier attempt has copied. */
async function claimTarget(to: CopyableSaver, sourceId: string): Promise<void> {
  if ((await to.getDocument(copyMarkerKey))?.version === sourceId) return await to.bulk.clear(copyMarkerKey);
  if (Object.values(await countRows(to)).some((count) => count > 0))
    throw refusal("The target already holds data, either of its own or from a finished copy. Copy to a new store.");
  await writeDocument(to, { key: copyMarkerKey, version: sourceId, expected: null, value: new Uint8Array() });
}

async function countRows({ bulk }: CopyableSaver): Promise<RowCounts> {
  const counts: Partial<Record<Table, number>> = {};
  for (const table of tables) counts[table] = await bulk.count(table);
  return counts as RowCounts;
}

/** Yields the residency rules of all runs, threads, graphs and other documents. */
async function* eachRule(store: CopyableSaver, recoder: RowRecoder): AsyncGenerator<ResidencyRule | undefined, void> {
  for await (const page of eachRunPage(store)) yield* page.map(({ spec }) => spec.residency);
  for await (const stored of eachItem(store.bulk.list.documents)) {
    const collection = stored.key.slice(0, stored.key.indexOf("/")) as CollectionName;
    const policy: CollectionPolicy | undefined = collectionPolicies[collection];
    const document = await recoder.readDocument(stored);
    if (collection === "graph") yield* decodeCatalog(document).map(({ residency }) => residency);
    else if (stored.key.startsWith(threadRulePrefix)) yield decodeRule(document).rule;
    else if (policy && isOwnedPolicy(policy)) yield policy.describe(document).residency;
  }
}

function eachRunPage(store: CopyableSaver): AsyncGenerator<readonly StoreRows["runs"][], void> {
  return eachPage((last) => store.listRuns({ limit: pageSize, ...(last && { after: last.spec.runId }) }));
}

/** Most threads have few checkpoints, so a page holds those of several. */
async function* eachCheckpointPage(store: CopyableSaver): AsyncGenerator<readonly StoreRows["checkpoints"][], void> {
  const rows: StoreRows["checkpoints"][] = [];
  for await (const { threadId, seq: headSeq } of eachItem(store.bulk.list.threads)) {
    for (let afterSeq = 0; afterSeq < headSeq; ) {
      const commits = await store.commits({ threadId, afterSeq, limit: pageSize });
      rows.push(...commits.map((commit) => ({ ...commit, threadId })));
      afterSeq = commits.at(-1)?.seq ?? headSeq;
      if (rows.length >= pageSize) yield rows.splice(0);
    }
  }
  if (rows.length > 0) yield rows;
}

function refusal(text: string): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", text);
}
