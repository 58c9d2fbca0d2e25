import { AgentmaticError } from "../../errors.ts";
import type { ModelCall } from "../../run/api/model-call.ts";
import type { RunSpec } from "../../run/run-record.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { Semaphore } from "../../util/concurrency/semaphore.ts";
import { CallKeys, decodeCallDocument } from "./call-documents.ts";

/** Assembles a call from its parts. The caller must have checked the run's residency rule. Throws `NotFound`. */
export async function readModelCall(
  store: DocumentStore,
  { threadId, runId }: Pick<RunSpec, "threadId" | "runId">,
  callId: string,
): Promise<ModelCall> {
  const keys = new CallKeys(threadId);
  const requests = new Semaphore({ permits: 16, maxWaiting: 100_000, resource: "a part of a model call" });
  const load = async (key: string) => {
    const document = await requests.run(() => store.getDocument(key));
    if (document) return decodeCallDocument(document);
    throw new AgentmaticError("NotFound", `Model call ${callId} was not stored, or has been deleted.`);
  };
  const readText = async (ids: readonly string[]): Promise<string> => {
    const documents = await Promise.all(ids.map((id) => load(keys.part(id))));
    return (await Promise.all(documents.map(({ text, parts = [] }) => text ?? readText(parts)))).join("");
  };
  const readLines = async (ids: readonly string[]) =>
    (await readText(ids))
      .split("\n")
      .slice(0, -1)
      .map((line) => JSON.parse(line));
  const sections = (await load(keys.call(runId, callId))).sections!;
  const [prompt, tools, [details]] = await Promise.all([
    readLines(sections.prompt),
    readLines(sections.tools),
    readLines(sections.details),
  ]);
  return { ...details, prompt, tools };
}
