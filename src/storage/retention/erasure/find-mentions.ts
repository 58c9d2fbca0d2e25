/** Lists the records that may still concern an erased subject, because other people's data can refer to them. */

import { AgentmaticError } from "../../../errors.ts";
import { tenantPrefixOf } from "../../../run/data-subject.ts";
import { type Owned, tenantOf } from "../../../run/owner.ts";
import { documentName } from "../../../run/store/collections.ts";
import { eachDocument } from "../../../run/store/document-scans-and-updates.ts";
import { itemPrefix } from "../../../run/store/document-store-interface.ts";
import { fromCompanionId, langgraphTenant } from "../../../run/store/langgraph-thread-ids.ts";
import { toJson } from "../../checkpoint/codec/to-lossy-json.ts";
import { ownersOf } from "../../checkpoint/erasure/callers-for-erasure.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import type { ExportReader } from "../collections/collection-policy.ts";
import { factsOf, ownedCollections } from "../collections/declared-documents.ts";
import { exportMessage, exportRun, parseWireValue } from "../collections/exported-content.ts";
import { eachMailbox } from "./each-mailbox.ts";
import type { SubjectRecords } from "./subject-records.ts";

const maxMentions = 100;
/** How many of a thread's runs are read to find its owners. */
const sampledRuns = 10;
/** Scripts without spaces between words are left out, so that a name in them matches anywhere. */
const wordCharacter = "[\\p{Script=Latin}\\p{Script=Greek}\\p{Script=Cyrillic}\\p{N}\\p{M}]";
const uuid = /[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}/gi;
const decoder = new TextDecoder();

/** Searches the remaining runs, thread IDs and documents for the name as a whole word. */
export async function findMentions(saver: Saver, records: SubjectRecords): Promise<string[]> {
  const mentions: string[] = [];
  const hasName = createNameMatcher(records.name);
  const reader: ExportReader = { saver, showContext: (_owners, context) => context, showUrl: (url) => url };
  const tenants = new Set<string>();
  const report = async (what: string, id: string, stated: readonly Owned[]) => {
    if (mentions.length === maxMentions) return;
    const threadId = fromCompanionId(id) ?? id;
    const runs = stated.length > 0 ? [] : await saver.listRuns({ threadId, limit: sampledRuns, strict: false });
    const owners = [...stated, ...runs.flatMap(({ spec }) => ownersOf(spec))];
    const prefix = tenantPrefixOf(threadId) ?? "";
    const tenant = owners.map(tenantOf).find(Boolean) ?? (tenants.has(prefix) ? prefix : undefined);
    if (records.mayBeMentionedBy(tenant, owners)) mentions.push(what);
  };
  for await (const run of records.allRuns({ strict: true })) {
    const { runId, threadId, caller, key, webhook, input, settings = new Uint8Array() } = run.spec;
    const tenant = tenantOf(run.spec) ?? (caller === tenantPrefixOf(threadId) ? caller : undefined);
    if (tenant) tenants.add(tenant);
    const content = await readOrText(() => exportRun(run, reader), input, settings);
    if (hasName([threadId, key, webhook, content])) await report(`run ${runId}`, threadId, ownersOf(run.spec));
  }
  for await (const threadId of records.allThreads())
    if (hasName([threadId])) await report(`thread ${threadId}`, threadId, []);
  for await (const { threadId, messages } of eachMailbox(saver, true)) {
    const contents = messages.map((message) => readOrText(() => exportMessage(message)));
    const senders = messages.filter((message) => message.type === "signal");
    if (messages.length > 0 && hasName([threadId, await Promise.all(contents)]))
      await report(`signal/${threadId}`, threadId, senders);
  }
  for (const { prefix, export: exported } of ownedCollections()) {
    for await (const document of eachDocument(saver, prefix)) {
      const name = documentName(document.key);
      const { threadId = name, owners = [], hasUnlistedOwners } = factsOf(document);
      const content = exported !== "omit" && (await readOrText(() => exported.read(document, reader), document.value));
      if (
        !hasUnlistedOwners &&
        !hasName([name, threadId, content, ...owners.map(({ user, caller }) => [user, caller])])
      )
        continue;
      const tenant = prefix === itemPrefix ? tenantPrefixOf(name) : undefined;
      await report(document.key, threadId, tenant && tenant !== langgraphTenant ? [{ tenant }] : owners);
    }
  }
  return mentions;
}

/** Returns the values of a record's fields, or its bytes as text if a client stored something that does not decode. */
async function readOrText(read: () => unknown, ...stored: readonly Uint8Array[]): Promise<unknown> {
  try {
    return Object.values((await read()) ?? {}).filter((value) => typeof value !== "number" && !(value instanceof Date));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "DataLoss") && !AgentmaticError.is(thrown, "FailedPrecondition")) throw thrown;
    return stored.map((bytes) => decoder.decode(bytes));
  }
}

function createNameMatcher(name: string): (values: readonly unknown[]) => boolean {
  const isWordCharacter = (character = "") => new RegExp(wordCharacter, "u").test(character);
  const before = isWordCharacter([...name].at(0)) ? `(?<!${wordCharacter})` : "";
  const after = isWordCharacter([...name].at(-1)) ? `(?!${wordCharacter})` : "";
  const word = new RegExp(before + name.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&") + after, "u");
  // A short hexadecimal name may equal one group of a UUID.
  const inText = (text: string) =>
    text.includes(name) && word.test(text.replace(uuid, (id) => (name.includes(id) ? id : " ")));
  const search = (given: unknown): boolean => {
    const value = parseWireValue(given);
    if (typeof value === "string") return inText(value);
    if (typeof value === "number") return String(value) === name;
    if (typeof value !== "object" || value === null) return false;
    return Array.isArray(value) ? value.some(search) : Object.entries(value).flat().some(search);
  };
  return (values) => search(toJson(values));
}
