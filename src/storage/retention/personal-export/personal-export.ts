/** Exports everything that `erase` would delete, as plain JSON for people to read. */

import { AgentmaticError } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import type { DataSubject } from "../../../run/data-subject.ts";
import { isPlaceholderRun } from "../../../run/lifecycle/claim-only-runs.ts";
import { type Owned, tenantOf } from "../../../run/owner.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { allowsRegion } from "../../../run/residency/rule.ts";
import { ThreadRuleStore } from "../../../run/residency/thread-rule-store.ts";
import type { ResidencyRule } from "../../../run/run-record.ts";
import { documentName } from "../../../run/store/collections.ts";
import { fromCompanionId } from "../../../run/store/langgraph-thread-ids.ts";
import { toJson } from "../../checkpoint/codec/to-lossy-json.ts";
import { ownersOf } from "../../checkpoint/erasure/callers-for-erasure.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { assertDecryptable } from "../../saver-wrappers/encryption/assert-decryptable.ts";
import type { ExportReader } from "../collections/collection-policy.ts";
import { ownedCollections } from "../collections/declared-documents.ts";
import { exportMessage, exportRun } from "../collections/exported-content.ts";
import { SubjectRecords } from "../erasure/subject-records.ts";
import { withoutRefresh } from "../expiry/ttl-refreshing-saver.ts";
import { readableHistory } from "./readable-history.ts";
import { redactCallOptions, redactContext, redactUrl } from "./redact-credentials.ts";

/** Options for `exportPersonalData`. */
export interface PersonalExportOptions {
  /** This process's region. Default: unknown, which gives no access to data that has a residency rule. */
  readonly region?: string | undefined;
}

/** One entry of a personal export. */
export interface PersonalRecord {
  /** What `data` holds, such as `state`, `history`, `run`, `memory`, `schedule` or `signals`. */
  readonly type: string;
  readonly threadId?: string;
  /** Set if other people have also written to this thread or memory. Review it before you hand it over. */
  readonly shared?: true;
  readonly data: Json;
}

/** LangGraph's `auth` handlers often return the user's bearer token in this object, which a node may copy into its state. */
const credentialsKey = "langgraph_auth_user";
/** Stored with outcomes and answers. A workflow derives its random values from it, and so perhaps its tokens. */
const saltKey = "bodySalt";

/**
 * Yields all stored data of a tenant or person, unencrypted. To move to another store, use `agentmatic store copy` instead.
 *
 * @throws `ResidencyViolation` on reaching data whose rule excludes `region`.
 * @throws `NotFound` if no tenant is given and the person has data only in tenants.
 * @throws `DataLoss` or `FailedPrecondition` if a record is unreadable, so that the export may be incomplete.
 * @example
 * for await (const record of exportPersonalData(saver, { tenant: "acme", user: "mia" })) console.log(record);
 */
export async function* exportPersonalData(
  saver: Saver,
  subject: DataSubject,
  { region = "" }: PersonalExportOptions = {},
): AsyncGenerator<PersonalRecord, void> {
  const store = withoutRefresh(saver);
  const records = new SubjectRecords(store, subject, true);
  await assertDecryptable(store, "export");
  await records.findThreads();
  let isEmpty = true;
  for await (const record of new PersonalExport(store, records, region).read()) {
    isEmpty = false;
    yield record;
  }
  if (records.decodeError) throw records.decodeError;
  if (isEmpty && records.namesakeTenants.size > 0) throw onlyInTenantsError([...records.namesakeTenants]);
}

/** An empty result would suggest that the store holds nothing about the person. */
export function onlyInTenantsError(tenants: readonly string[]): AgentmaticError {
  const text = `tenant: this person has data only in tenants (${tenants.join(", ")}). Name the tenant too, with the tenant field or --tenant.`;
  return new AgentmaticError("NotFound", text, { details: { field: "tenant" } });
}

class PersonalExport {
  readonly #saver: Saver;
  readonly #records: SubjectRecords;
  readonly #region: string;

  constructor(saver: Saver, records: SubjectRecords, region: string) {
    this.#saver = saver;
    this.#records = records;
    this.#region = region;
  }

  async *read(): AsyncGenerator<PersonalRecord, void> {
    const { threads } = this.#records;
    for (const threadId of threads) await this.#checkThread(threadId);
    for (const threadId of [...threads].sort())
      if (!threads.has(fromCompanionId(threadId) ?? "")) yield* this.#readThread(threadId);
    yield* this.#readMessages();
    for (const collection of ownedCollections()) {
      if (collection.export === "omit") continue;
      for await (const { document: whole, parts } of this.#records.documents(collection)) {
        const document = parts ? { ...whole, value: parts.own } : whole;
        const name = documentName(document.key);
        const {
          threadId = collection.owner === "thread" ? name : undefined,
          owners = [],
          residency,
        } = collection.describe(document);
        await this.#checkRule(residency, name);
        if (threadId !== undefined) await this.#checkThread(threadId);
        const data = await collection.export.read(document, this.#readerFor(threadId ?? name));
        const isShared = this.#includesOthers(owners, collection.owner === "history" ? threadId! : name);
        if (data !== undefined) yield toRecord(collection.export.type, threadId, isShared, data);
      }
    }
  }

  async *#readMessages(): AsyncGenerator<PersonalRecord, void> {
    for await (const { threadId, messages } of this.#records.mailboxes()) {
      await this.#checkThread(threadId);
      const signals = messages.filter((message) => message.type === "signal");
      if (signals.length > 0)
        yield toRecord("signals", threadId, this.#includesOthers(signals, threadId), signals.map(exportMessage));
      for (const message of messages)
        if (message.type !== "signal") yield toRecord("resume", threadId, false, exportMessage(message));
    }
  }

  async *#readThread(threadId: string): AsyncGenerator<PersonalRecord, void> {
    const runs: { runId: string; ticket: number }[] = [];
    let isShared = false;
    for await (const { spec, ticket } of this.#records.allRuns({ threadId })) {
      await this.#checkRule(spec.residency, threadId);
      isShared ||= this.#includesOthers(ownersOf(spec), threadId);
      if (!isPlaceholderRun(spec)) runs.push({ runId: spec.runId, ticket });
    }
    for await (const { type, data } of readableHistory(this.#saver, threadId))
      yield toRecord(type, threadId, isShared, data);
    for (const { runId } of runs.sort((a, b) => a.ticket - b.ticket)) {
      const run = await this.#saver.getRun(runId);
      if (run) yield toRecord("run", threadId, isShared, exportRun(run, this.#readerFor(threadId)));
    }
  }

  /** Someone else's context, such as that of an employee who answered in the thread, is not the subject's data. */
  #readerFor(id: string): ExportReader {
    const isOwn = (owners: readonly Owned[]) => owners.some((owner) => this.#records.isSubject(owner, id));
    return {
      saver: this.#saver,
      showContext: (owners, context) => (context && isOwn(owners) ? redactContext(toJson(context)) : undefined),
      showUrl: redactUrl,
      checkRule: (rule) => this.#checkRule(rule, id),
    };
  }

  #includesOthers(owners: readonly Owned[], id: string): boolean {
    const isPerson = (owner: Owned) => Boolean(owner.user) || (owner.caller ?? tenantOf(owner)) !== tenantOf(owner);
    return owners.some((owner) => isPerson(owner) && !this.#records.isSubject(owner, id));
  }

  async #checkThread(threadId: string): Promise<void> {
    await this.#checkRule(await new ThreadRuleStore(this.#saver, systemPorts.ids).get(threadId), threadId);
  }

  /** A schedule's rule may name a zone that only the cluster defines, but the store's own region always satisfies it. */
  async #checkRule(rule: ResidencyRule | undefined, id: string): Promise<void> {
    if (!rule || allowsRegion(rule, this.#region)) return;
    const { region } = await this.#saver.identity(id);
    if (region !== "" && region === this.#region) return;
    const text = `region: cannot export ${id} in "${this.#region}", because of its residency rule. Run the export in the store's region, "${region}", and declare that with the region option or --region.`;
    throw new AgentmaticError("ResidencyViolation", text, { details: { field: "region" } });
  }
}

function toRecord(type: string, threadId: string | undefined, isShared: boolean, value: unknown): PersonalRecord {
  const omitSecrets = (key: string, item: Json) =>
    key === credentialsKey || key === saltKey ? undefined : redactCallOptions(item);
  const data = JSON.parse(JSON.stringify(toJson(value), omitSecrets));
  return { type, ...(threadId !== undefined && { threadId }), ...(isShared && { shared: true }), data };
}
