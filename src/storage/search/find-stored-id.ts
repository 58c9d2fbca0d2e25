/**
 * Finds what the holder of a tenant's token means by an ID. The runs and threads that the token created are stored under the tenant's
 * prefix, but those that a backend submitted with `tenant` are stored under the backend's own IDs.
 */

import { AgentmaticError } from "../../errors.ts";
import { type FindStoredId, TenantNamespace } from "../../run/auth/tenant-isolation.ts";
import { rethrowAsServiceError } from "../../run/errors/transient-store-errors.ts";
import { checkId } from "../../run/ids.ts";
import { isUnreadable } from "../../run/store/document-scans-and-updates.ts";
import { threadRecordPrefix } from "../../run/store/thread-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { findRunTenant, findThreadTenant } from "../waits/thread-tenant.ts";

/** An ID that names both kinds means the token's own. An ID that names neither gets the prefix. */
export function storedIdFinder(saver: Saver): FindStoredId {
  return async (tenant, kind, id) => {
    const prefixed = new TenantNamespace(tenant).toStoredId(id);
    try {
      checkId(kind, id);
      const means = kind === "runId" ? meansBackendRun : meansBackendThread;
      return prefixed !== id && (await means(saver, tenant, id, prefixed)) ? id : prefixed;
    } catch (thrown) {
      // The operation itself reports these, and only if they concern the tenant's own data.
      const isUnusable =
        AgentmaticError.is(thrown, "InvalidArgument") || AgentmaticError.is(thrown, "ResidencyViolation");
      return isUnusable || isUnreadable(thrown) ? prefixed : rethrowAsServiceError(thrown);
    }
  };
}

async function meansBackendRun(saver: Saver, tenant: string, id: string, prefixed: string): Promise<boolean> {
  const run = await saver.getRun(id, { omitInput: true });
  if (!run || (await findRunTenant(saver, run.spec)) !== tenant) return false;
  return (await saver.getRun(prefixed, { omitInput: true })) === undefined;
}

async function meansBackendThread(saver: Saver, tenant: string, id: string, prefixed: string): Promise<boolean> {
  // Most calls name a thread of the token's that has runs, which this one read settles.
  const [run] = await saver.listRuns({ threadId: prefixed, limit: 1, omitInput: true, strict: false });
  if (run || (await findThreadTenant(saver, id)) !== tenant) return false;
  return (await saver.getDocument(threadRecordPrefix + prefixed)) === undefined;
}
