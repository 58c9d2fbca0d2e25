/** Stores the model calls of one run attempt in the background. */

import { AgentmaticError } from "../../errors.ts";
import { type Ports, sleep } from "../../ports.ts";
import type { ModelCallSink, ObservedModelCall } from "../../run/api/model-call.ts";
import { withoutAmbientRun } from "../../run/residency/ambient-run.ts";
import { logNames, type RunSpec } from "../../run/run-record.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { deleteByKey, isUnreadable, putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import type { ContentRecorder } from "../../run/telemetry/tracing/content-recorder.ts";
import { Semaphore } from "../../util/concurrency/semaphore.ts";
import { ownersOf } from "../checkpoint/erasure/callers-for-erasure.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { type CallContent, CallKeys, decodeCallDocument, encodeCallDocument, type Sections } from "./call-documents.ts";
import { deleteModelCalls } from "./delete-model-calls.ts";
import { serializeCall } from "./serialize-call.ts";
import { type Part, splitIntoParts } from "./split-into-parts.ts";

const maxFlushMs = 5_000;
const maxPendingChars = 32_000_000;
const maxRememberedParts = 50_000;

export class ModelCallWriter implements ModelCallSink {
  readonly #saver: Saver;
  readonly #spec: RunSpec;
  readonly #redactor: ContentRecorder;
  readonly #ports: Ports;
  readonly #keys: CallKeys;
  readonly #requests: Semaphore = new Semaphore({ permits: 8, maxWaiting: 100_000, resource: "model call capture" });
  /** The parts that are stored or being stored, by ID. */
  readonly #parts: Map<string, Promise<void>> = new Map();
  readonly #unflushed: Set<Promise<void>> = new Set();
  #pendingChars = 0;
  #salt: Promise<string> | undefined;
  #hasWarned = false;

  constructor(saver: Saver, spec: RunSpec, redactor: ContentRecorder, ports: Ports) {
    this.#saver = saver;
    this.#spec = spec;
    this.#redactor = redactor;
    this.#ports = ports;
    this.#keys = new CallKeys(spec.threadId);
  }

  capture(observe: () => ObservedModelCall): string | undefined {
    try {
      if (this.#pendingChars > maxPendingChars)
        throw new AgentmaticError("ResourceExhausted", "Too many model calls are waiting to be stored.");
      const sections = serializeCall(observe(), this.#redactor);
      const chars = Object.values(sections)
        .flat()
        .reduce((sum, line) => sum + line.length, 0);
      const callId = this.#ports.ids.next();
      this.#pendingChars += chars;
      // The outbound guard must not take the store's requests for the run's own.
      const write = withoutAmbientRun(() => this.#writeWhileRunExists(callId, sections))
        .catch((thrown) => this.#handleFailure(thrown))
        .finally(() => {
          this.#pendingChars -= chars;
          this.#unflushed.delete(write);
        });
      this.#unflushed.add(write);
      return callId;
    } catch (thrown) {
      this.#handleFailure(thrown);
      return undefined;
    }
  }

  flush(): Promise<void> | undefined {
    if (this.#unflushed.size === 0) return undefined;
    const written = Promise.all(this.#unflushed);
    this.#unflushed.clear();
    const timer = new AbortController();
    return Promise.race([written, sleep(this.#ports.timers, maxFlushMs, timer.signal)]).then(() => timer.abort());
  }

  /** Documents have no fence, so a call that ends during an erasure has to remove what it wrote. */
  async #writeWhileRunExists(callId: string, sections: Sections<readonly string[]>): Promise<void> {
    const { runId, threadId } = this.#spec;
    const findRun = () => this.#requests.run(() => this.#saver.getRun(runId));
    if (!(await findRun())) return;
    try {
      await this.#writeCall(callId, sections);
    } finally {
      if (!(await findRun())) await deleteModelCalls(this.#saver, threadId, [runId]);
    }
  }

  async #writeCall(callId: string, lines: Sections<readonly string[]>): Promise<void> {
    if (this.#parts.size > maxRememberedParts) this.#parts.clear();
    this.#salt ??= this.#loadSalt();
    const salt = await this.#salt;
    const prompt = splitIntoParts(lines.prompt, salt);
    const tools = splitIntoParts(lines.tools, salt);
    const details = splitIntoParts(lines.details, salt);
    await this.#writeParts([...prompt, ...tools, ...details]);
    const sections = { prompt: idsOf(prompt), tools: idsOf(tools), details: idsOf(details) };
    await this.#put(this.#keys.call(this.#spec.runId, callId), { sections });
  }

  async #writeParts(parts: readonly Part[]): Promise<void> {
    for (const part of parts) if (!this.#parts.has(part.id)) this.#parts.set(part.id, this.#writePart(part));
    const writes = parts.map(({ id }) => this.#parts.get(id));
    // Even after a failure, no write may follow the final check that the run exists.
    await Promise.allSettled(writes);
    await Promise.all(writes);
  }

  /** A part is written after its children, so one read shows that a whole stretch of the history is stored. */
  async #writePart({ id, content, children }: Part): Promise<void> {
    const key = this.#keys.part(id);
    if (await this.#requests.run(() => this.#saver.getDocument(key))) return;
    await this.#writeParts(children);
    await this.#put(key, content);
  }

  async #loadSalt(): Promise<string> {
    const key = this.#keys.salt;
    try {
      const stored = await this.#saver.getDocument(key);
      if (stored) return decodeCallDocument(stored).salt!;
    } catch (thrown) {
      if (!isUnreadable(thrown)) throw thrown;
      // Its encryption key was retired. With a new salt, the history is stored again under the current key.
      await deleteByKey(this.#saver, key);
    }
    const salt = this.#ports.ids.next() + this.#ports.ids.next();
    await this.#put(key, { salt });
    return salt;
  }

  async #put(key: DocumentKey, content: CallContent): Promise<void> {
    const { threadId, runId, residency } = this.#spec;
    const { clock, ids } = this.#ports;
    const attribution = { threadId, runId, residency, owners: ownersOf(this.#spec), atMs: clock.wallMs() };
    const value = encodeCallDocument({ ...attribution, ...content });
    await this.#requests.run(() => putIfAbsent(this.#saver, { key, version: ids.next(), value }));
  }

  /** Forgets the failed writes, so that the next call tries them again. */
  #handleFailure(thrown: unknown): void {
    this.#parts.clear();
    this.#salt = undefined;
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const fields = { ...logNames(this.#spec), code: AgentmaticError.from(thrown).code };
    this.#ports.logger.log("warn", "Failed to capture a model call; the run continues", fields);
  }
}

function idsOf(parts: readonly Part[]): string[] {
  return parts.map(({ id }) => id);
}
