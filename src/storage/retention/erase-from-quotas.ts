/** Removes an erased subject from the quotas of queue keys, which would otherwise last until a coordinator sweeps them. */

import type { Ids } from "../../ports.ts";
import { keyOf } from "../../run/run-record.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { deleteByKey, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import { changeQuota, quotaKey, quotaPrefix, reclaimPermits } from "../../run/store/quota-document.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { SubjectRecords } from "./subject-records.ts";

/** Call this after the subject's runs are deleted. A key that others share, such as their tenant's, keeps their usage. */
export async function eraseFromQuotas(saver: Saver, records: SubjectRecords, ids: Ids): Promise<void> {
  for (const store of zoneStores(saver)) {
    await sweepDocuments(store, quotaPrefix, async ({ key }) => {
      if (key === quotaKey(records.name) && !(await isNameInUse(records))) await deleteByKey(store, key);
      else await changeQuota(store, ids, key as DocumentKey, (quota) => reclaimPermits(store, quota));
    });
  }
}

/** Whether someone else's unfinished run has the subject's name as its queue key. */
async function isNameInUse(records: SubjectRecords): Promise<boolean> {
  for await (const { spec } of records.allRuns({ statuses: ["queued", "running"] }))
    if (keyOf(spec) === records.name) return true;
  return false;
}
