/** Gives the LangGraph API a thread's resumes, under the IDs that its caller uses. */

import { TenantNamespace } from "../../../src/run/auth/tenant-isolation.ts";
import { rethrowAsServiceError } from "../../../src/run/errors/transient-store-errors.ts";
import { allowsRegion } from "../../../src/run/residency/rule.ts";
import type { ThreadResumes } from "../../../src/server/langgraph-api/request/api-call-context.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { ResumeHistory } from "../../../src/storage/waits/resumes/resume-history.ts";
import type { ServedRuns } from "./runs-server-dependencies.ts";

interface CallerIds {
  readonly tenant: string | undefined;
  toStoredId(kind: "runId" | "threadId", id: string): Promise<string>;
}

/** A process that has no store, or that the thread's residency rule excludes, sees no resumes. */
export function openResumes(
  { saver, enforcer, ports }: ServedRuns,
  { tenant, toStoredId }: CallerIds,
  threadId: string,
): ThreadResumes {
  const toCallerId = tenant === undefined ? (id: string) => id : new TenantNamespace(tenant).toTenantId;
  const open = async () => {
    if (!saver || !("waits" in saver) || threadId === "") return undefined;
    const storedId = await toStoredId("threadId", threadId);
    const rule = enforcer?.canBeExcluded?.(storedId) ? await enforcer.threadRule(storedId) : undefined;
    return rule && !allowsRegion(rule, enforcer?.region ?? "")
      ? undefined
      : new ResumeHistory(saver as Saver, storedId, ports);
  };
  const withId = async <T>(id: string, use: (history: ResumeHistory, storedId: string) => Promise<T>) => {
    try {
      const history = await open();
      return history && (await use(history, await toStoredId("runId", id)));
    } catch (thrown) {
      return rethrowAsServiceError(thrown);
    }
  };
  return {
    async *list(runCreatedAtMs) {
      try {
        for await (const resume of (await open())?.list(runCreatedAtMs) ?? [])
          yield { ...resume, id: toCallerId(resume.id), runId: toCallerId(resume.runId) };
      } catch (thrown) {
        rethrowAsServiceError(thrown);
      }
    },
    hasWoken: async (runId) => (await withId(runId, (history, id) => history.hasWoken(id))) ?? false,
    readInput: (runId) => withId(runId, (history, id) => history.readInput(id)),
    withdraw: (runId) => withId(runId, (history, id) => history.withdraw(id)),
    stop: (runId, began) => withId(runId, (history, id) => history.stop(id, began)),
    delete: (runId) => withId(runId, (history, id) => history.delete(id)),
    deleteSubmission: (runId) => withId(runId, (history, id) => history.deleteSubmission(id)),
  };
}
