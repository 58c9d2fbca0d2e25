/**
 * Admission in two steps: the run's own object, then the thread's head, which decides. A half that somebody left is made
 * whole by whoever admits the run again (P12); several may be at it, so that one is taken back in the head, too.
 */

import { threadBusy } from "../../src/checkpoint/refusals.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { checkStored } from "../../src/residency/gates.ts";
import type { RunRecord } from "../../src/run/record.ts";
import type { Admission, Admitted } from "../../src/run/store.ts";
import { type Admitting, Again, admitting, isDeleted, takingBack, viewOf } from "./changes.ts";
import type { FoundRun, RunObject } from "./records.ts";
import { againMax, find, own, recordOf } from "./runs.ts";
import type { Store } from "./store.ts";
import type { Thread } from "./thread.ts";

/** The run of this token was there and is gone for good. */
class Spent extends Again {}

const noWork = new Uint8Array(0);

export async function admit(store: Store, admission: Admission): Promise<Admitted> {
  const { runId, threadId } = admission.spec;
  await store.checkIds({ threadId, runId });
  checkStored(admission.spec.residency, (await store.ready()).region);
  let token = store.ids.next();
  for (let tries = 0; tries < againMax; tries++) {
    try {
      return await tryToAdmit(store, admission, token);
    } catch (thrown) {
      if (!(thrown instanceof Again)) throw thrown;
      if (thrown instanceof Spent) token = store.ids.next();
    }
  }
  throw new AgentmaticError("Unavailable", `run ${runId}: others changed its thread ${againMax} times meanwhile`);
}

async function tryToAdmit(store: Store, admission: Admission, token: string): Promise<Admitted> {
  const { spec, coordinator, whenBusy } = admission;
  const { runId, threadId } = spec;
  const { heads, records, client, keys } = store;
  let thread = await heads.recall(threadId);
  if (whenBusy === "reject" && thread && thread.activeRun !== null) {
    // Nothing may be left of a run that is refused; one that is there already is no new one.
    const there = await records.read(runId);
    if (there && (await isCurrent(store, there))) return join(store, admission, there, thread.nextPos);
    thread = await heads.read(threadId);
    if (thread && viewOf(thread, runId)) throw new Again();
    if (thread && thread.activeRun !== null) {
      throw threadBusy(threadId, thread.activeRun);
    }
  }
  const life = thread?.life ?? 1;
  const since = thread?.nextPos ?? 1;
  const object: RunObject = { spec, token, life };
  const [etag] = await Promise.all([records.write(object, undefined), client.put(keys.liveRun(runId, token), noWork)]);
  if (etag === undefined) {
    const there = await records.read(runId);
    if (!there) throw new Again();
    const current = await isCurrent(store, there);
    if (current && there.token !== token) {
      // Nobody else knows this token.
      await client.delete([keys.liveRun(runId, token)]);
      return join(store, admission, there, since);
    }
    if (current && there.end) return { record: await known(store, runId), created: true };
    // Whoever deletes a run goes by its token.
    if (!current && there.token === token) throw new Spent();
    if (!current && (await records.write(object, there)) === undefined) throw new Again();
  }
  return { record: await completed(store, object, { coordinator, whenBusy, since }), created: true };
}

/** The run is there, or half of it is, whose other half is then made. `since`: from before it was read. */
async function join(store: Store, admission: Admission, there: FoundRun, since: number): Promise<Admitted> {
  const { spec, coordinator, whenBusy } = admission;
  const record = await find(store, spec.runId);
  if ((record ?? there).spec.inputHash !== spec.inputHash) {
    throw new AgentmaticError("AlreadyExists", `runId: ${spec.runId} was admitted with another input`);
  }
  if (record) return { record, created: false };
  await store.client.put(store.keys.liveRun(spec.runId, there.token), noWork);
  return { record: await completed(store, there, { coordinator, whenBusy, since }), created: false };
}

/** The other half of an admission: the thread's head. Nothing is left of one that the thread refuses. */
async function completed(
  store: Store,
  { spec, token, life }: RunObject,
  how: Pick<Admitting, "coordinator" | "whenBusy" | "since">,
): Promise<RunRecord> {
  const { runId, threadId } = spec;
  const { heads, records, client, keys } = store;
  try {
    return recordOf(own(spec), await heads.change(threadId, admitting({ spec, token, life, ...how })));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ThreadBusy", "ResourceExhausted")) throw thrown;
    const before = (await heads.recall(threadId))?.deletedRun;
    if (before) await records.bury(before);
    const view = await heads.change(threadId, takingBack({ runId, token, life, since: how.since, before }));
    if (view) return recordOf(own(spec), view);
    await records.bury({ runId, token });
    await client.delete([keys.liveRun(runId, token)]);
    throw thrown;
  }
}

/** False where it is of an earlier life of its thread, or deleted: its id is free. */
async function isCurrent(store: Store, { spec, life, token, gone }: FoundRun): Promise<boolean> {
  if (gone) return false;
  const thread: Thread | undefined = await store.heads.read(spec.threadId);
  return (thread?.life ?? 1) === life && !(thread && isDeleted(thread, token));
}

async function known(store: Store, runId: string): Promise<RunRecord> {
  const record = await find(store, runId);
  if (!record) throw new Again();
  return record;
}
