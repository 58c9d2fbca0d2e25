/**
 * Delivers a signed webhook when a run pauses or ends. Any coordinator can retry a failed delivery.
 *
 * Requests follow Standard Webhooks version 1 (https://github.com/standard-webhooks/standard-webhooks):
 * `webhook-signature` is `v1,` plus the base64 HMAC-SHA256 of `id.timestamp.body`. `webhook-id` names the pause or ending,
 * which lets receivers deduplicate.
 */

import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { RunResult, RunView } from "../../run/api/runs-api.ts";
import { type BackgroundJob, jobIntervalsMs } from "../../run/background-job.ts";
import { withoutZone } from "../../run/ids.ts";
import { outboundSettings } from "../../run/residency/outbound/outbound-settings.ts";
import type { ResidencyEnforcer } from "../../run/residency/residency-enforcer.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import { isEnding, logNames, type RunRecord } from "../../run/run-record.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { countReopenings, nextIdleCheckMs, orphanMs } from "../../run/store/idle-reports.ts";
import { confirmWebhook, type Stop, stopOf, type Webhook, webhookPrefix } from "../../run/store/webhook-documents.ts";
import { toBase64 } from "../../storage/checkpoint/codec/base64.ts";
import { backoffDelayMs } from "../../util/backoff.ts";
import { raceAbort } from "../../util/concurrency/race-abort.ts";
import { outsideRequest } from "../../util/outside-request.ts";
import { withoutStacks } from "../../util/safe-error.ts";
import { DocumentCollection, type DocumentEntry } from "../documents/document-collection.ts";
import { DueDocuments } from "../documents/due-documents.ts";
import { IndexRepair } from "../documents/index-repair.ts";
import { DeliveryQueue, deliveryBackoff, maxDeliveryAttempts } from "./delivery-queue.ts";
import { checkHosts, checkRegions, decodeWebhookSecret, type WebhookSettings } from "./webhook-settings.ts";

export interface WebhookRequest {
  readonly headers: Record<string, string>;
  readonly body: string;
  readonly signal: AbortSignal;
}

/** What a runtime with DNS and sockets adds to `fetch`, so that a name cannot hide a private address. */
export interface WebhookNetwork {
  /** Checks an IP address or a URL's `hostname`, without a lookup. */
  isPrivateHost(host: string): boolean;
  /** Returns at least one IP address, or rejects. */
  resolve(hostname: string): Promise<readonly string[]>;
  /** Posts to one of `addresses`, without a second lookup or redirects. Returns the status. */
  post(url: URL, addresses: readonly string[], request: WebhookRequest): Promise<number>;
}

export interface WebhooksOptions extends WebhookSettings {
  readonly network?: WebhookNetwork | undefined;
  readonly documents: DocumentStore;
  readonly runs: {
    /** Must not read the input, which a residency rule may keep from this process. */
    get(runId: string): Promise<RunRecord | undefined>;
    /** Returns the result at the record's pause or ending, even if the run has continued since. */
    readResult(run: RunRecord): Promise<RunResult>;
  };
  readonly scope?: { includesRun(runId: string): Promise<boolean> };
  readonly enforcer: Pick<ResidencyEnforcer, "isInside" | "ruleOf">;
  readonly ports: Ports;
  readonly onClose?: () => void;
}

/** A stop that is due, and the number of attempts that it has had. */
interface Report {
  readonly run: RunRecord;
  readonly url: string;
  readonly stop: Stop;
  readonly tries: number;
}

const responseTimeoutMs = 15_000;
const maxBodyBytes = 1_048_576;
const encoder = new TextEncoder();

export class Webhooks implements BackgroundJob {
  readonly #options: WebhooksOptions;
  readonly #collection: DocumentCollection<Webhook>;
  readonly #due: DueDocuments;
  readonly #secret: Uint8Array<ArrayBuffer>;
  readonly #deliveries: DeliveryQueue;
  readonly #closing: AbortController = new AbortController();
  readonly #localRuns: Set<string> = new Set();

  /** Throws `InvalidArgument`, naming the option. */
  constructor(options: WebhooksOptions) {
    this.#secret = decodeWebhookSecret(options.secret);
    checkRegions(options.regions);
    checkHosts(options, options.network !== undefined);
    this.#options = options;
    this.#collection = new DocumentCollection<Webhook>(options.documents, options.ports, "webhook", {
      isValid: ({ runId, url }) => typeof runId === "string" && typeof url === "string",
      logger: options.ports.logger,
    });
    this.#deliveries = new DeliveryQueue((runId) => this.#deliverIfDue(runId));
    this.#due = new DueDocuments({
      documents: options.documents,
      collection: "webhook",
      ports: options.ports,
      intervalMs: jobIntervalsMs.webhooks,
      subject: "webhooks",
      repair: new IndexRepair(webhookPrefix, options.ports),
      handle: (document) => this.#enqueueIfDue(this.#collection.decode(document)),
    });
  }

  start(): void {
    this.#due.start();
  }

  /** Aborts in-flight deliveries, which other coordinators then retry. */
  async close(): Promise<void> {
    this.#options.onClose?.();
    this.#deliveries.close();
    this.#closing.abort();
    await this.#due.close();
  }

  /** Delivers the webhook of a run that has paused or ended, without waiting for the next poll. */
  onRunEnded(runId: string, url: string): void {
    this.#deliveries.add(hostOf(url), runId);
    this.#due.onWritten();
  }

  /** Reports a run that this process accepted when it ends. Polls skip it until then. */
  watch(runId: string, url: string, end: Promise<unknown>): void {
    const report = () => this.#localRuns.delete(runId) && this.onRunEnded(runId, url);
    this.#localRuns.add(runId);
    this.#due.onWritten();
    end.then(report, report);
  }

  /** Polls the webhook of a run that has woken. Never rejects, because a postponed webhook is still checked in the end. */
  async onWoken({ spec }: RunRecord): Promise<void> {
    const { documents, ports } = this.#options;
    await confirmWebhook(documents, spec, ports).catch((thrown: unknown) => this.#logFailure(spec.runId, thrown));
  }

  /** Returns the undelivered webhooks. */
  async list(): Promise<readonly Webhook[]> {
    return (await this.#collection.values()).filter(({ stop, tries }) => !stop || tries > 0);
  }

  /** Throws `InvalidArgument` if the URL may not be called. */
  checkUrl(url: string): void {
    const parsed = URL.parse(url);
    if (!parsed || !["https:", "http:"].includes(parsed.protocol))
      throw invalid("webhook", "must be an http or https URL");
    if (parsed.username || parsed.password) throw invalid("webhook", "must not carry a user or password");
    const { hosts, network } = this.#options;
    if (hosts && !hosts.includes(parsed.host))
      throw invalid("webhook", `${parsed.host} is not an allowed host; add it to webhooks.hosts`);
    if (!hosts && network!.isPrivateHost(parsed.hostname))
      throw invalid("webhook", `${parsed.host} is a private address; list it in webhooks.hosts to allow it`);
  }

  async #enqueueIfDue(entry: DocumentEntry<Webhook>): Promise<void> {
    const { runId, url } = entry.value;
    // Runs submitted here need no polling, because `onRunEnded` reports them.
    if (!this.#localRuns.has(runId) && (await this.#findReport(entry))) this.#deliveries.add(hostOf(url), runId);
  }

  /** Returns the report that is due. If there is none, it postpones the document, or deletes one that is no longer needed. */
  async #findReport(entry: DocumentEntry<Webhook>): Promise<Report | undefined> {
    const { ports, runs, scope } = this.#options;
    const webhook = entry.value;
    const { runId, tries, nextMs, createdAtMs } = webhook;
    const run = await runs.get(runId);
    const nowMs = ports.clock.wallMs();
    if (!run) {
      if (nextMs <= nowMs && (await scope?.includesRun(runId)) !== false) await this.#collection.remove(entry);
      return undefined;
    }
    const { spec, state } = run;
    const url = spec.webhook ?? ((createdAtMs ?? spec.createdAtMs) === spec.createdAtMs ? webhook.url : undefined);
    const stop = stopOf(run, webhook.stop);
    if (stop && url !== undefined && stop !== webhook.stop) return { run, url, stop, tries: 0 };
    if (stop && url !== undefined && tries > 0) return nextMs <= nowMs ? { run, url, stop, tries } : undefined;
    if (isEnding(state.status)) {
      if (!this.#mayBeReopened(webhook, run)) await this.#collection.remove(entry);
      return undefined;
    }
    const checkMs = webhook.isPostponed && nextMs > nowMs ? undefined : nextIdleCheckMs(run, webhook, nowMs);
    if (checkMs !== undefined)
      await this.#collection.put(runId, { ...webhook, tries: 0, nextMs: checkMs, isPostponed: true }, entry);
    return undefined;
  }

  #mayBeReopened({ reopenings = 0, expectedUntilMs = 0 }: Webhook, run: RunRecord): boolean {
    return reopenings > countReopenings(run) && this.#options.ports.clock.wallMs() < expectedUntilMs + orphanMs;
  }

  /** Continues with the run's next stop, if that came during a delivery. Never rejects. A later poll retries after a failure. */
  async #deliverIfDue(runId: string): Promise<void> {
    try {
      while (!this.#closing.signal.aborted) {
        const entry = await this.#collection.get(runId);
        const report = entry && (await this.#findReport(entry));
        if (!report || !(await this.#deliver(entry, report))) return;
      }
    } catch (thrown) {
      this.#logFailure(runId, thrown);
    }
  }

  #logFailure(runId: string, thrown: unknown): void {
    const { code } = AgentmaticError.from(thrown);
    this.#options.ports.logger.log("warn", "Failed to process a webhook; retrying at the next poll", { runId, code });
  }

  /** Returns false if the report is left to another process. */
  async #deliver(entry: DocumentEntry<Webhook>, { run, url, stop, tries }: Report): Promise<boolean> {
    const { ports, runs, enforcer, regions = {} } = this.#options;
    const { runId, createdAtMs } = run.spec;
    const residency = await enforcer.ruleOf(runId);
    // This process may not read the result, so a coordinator in an allowed region delivers it.
    if (!enforcer.isInside(residency) || (await this.#options.scope?.includesRun(runId)) === false) return false;
    // Recording the attempt first acts as a lease: only one coordinator sends, and others retry if it crashes.
    const waitMs = Math.ceil(backoffDelayMs(deliveryBackoff, tries, ports.random));
    const nextMs = ports.clock.wallMs() + responseTimeoutMs + waitMs;
    const { expectedUntilMs, reopenings } = entry.value;
    const tried: Webhook = { runId, url, createdAtMs, stop, tries: tries + 1, nextMs, expectedUntilMs, reopenings };
    if (!(await this.#collection.put(runId, tried, entry))) return true;
    const result = await runs.readResult(run);
    const isInside =
      !residency ||
      allowsRegion(residency, regions[hostOf(url)] ?? outboundSettings().hosts.regionOf(new URL(url)) ?? "");
    const problem = await outsideRequest(() => this.#send(url, stop.id, result, isInside));
    if (this.#closing.signal.aborted && problem !== undefined) return false;
    const current = await this.#collection.get(runId);
    if (current?.value.tries !== tried.tries || current.value.stop?.id !== stop.id) return false;
    const isFinalAttempt = tried.tries >= maxDeliveryAttempts;
    if (problem !== undefined && !isFinalAttempt)
      await this.#collection.put(runId, { ...current.value, problem }, current);
    else if (!stop.isPause && !this.#mayBeReopened(current.value, run)) await this.#collection.remove(current);
    else await this.#collection.put(runId, { ...current.value, tries: 0 }, current);
    if (problem === undefined) return true;
    const text = isFinalAttempt
      ? "Webhook delivery failed on the final attempt; giving up"
      : "Webhook delivery failed; retrying with backoff";
    ports.logger.log(isFinalAttempt ? "error" : "warn", text, {
      ...logNames({ runId, correlationId: result.run.correlationId, residency }),
      tries: tried.tries,
      problem,
    });
    return true;
  }

  /** Returns a description of the failure, or undefined after a 2xx response. */
  async #send(url: string, reportId: string, result: RunResult, isInside: boolean): Promise<string | undefined> {
    const { ports, hosts } = this.#options;
    const host = hostOf(url);
    // The list may have changed since the URL was stored.
    if (hosts && !hosts.includes(host)) return `${host} is not in webhooks.hosts`;
    const id = toWebhookId(reportId);
    const timestamp = Math.floor(ports.clock.wallMs() / 1_000);
    const body = buildPayload(result, timestamp, isInside);
    const timeout = new AbortController();
    const cancel = ports.timers.after(responseTimeoutMs, () => timeout.abort());
    const signal = AbortSignal.any([timeout.signal, this.#closing.signal]);
    try {
      const headers = {
        "content-type": "application/json",
        "webhook-id": id,
        "webhook-timestamp": String(timestamp),
        "webhook-signature": `v1,${await this.#sign(`${id}.${timestamp}.${body}`)}`,
      };
      const status = await this.#post(url, { headers, body, signal });
      if (status === "private") return `${host} has a private address and is not in webhooks.hosts`;
      return status >= 200 && status < 300 ? undefined : `the receiver returned HTTP ${status}`;
    } catch (thrown) {
      if (timeout.signal.aborted) return `the receiver did not respond within ${responseTimeoutMs} ms`;
      // The error's message is omitted because it may contain the URL, which is often a secret.
      const { code } = ((thrown as Error).cause ?? thrown) as { readonly code?: unknown };
      return `the receiver cannot be reached${typeof code === "string" ? `: ${code}` : ""}`;
    } finally {
      cancel();
    }
  }

  /** Checks an unlisted host on every attempt, because DNS answers change. */
  async #post(url: string, request: WebhookRequest): Promise<number | "private"> {
    const { hosts, network, fetch: customFetch } = this.#options;
    if (!hosts) {
      const target = new URL(url);
      const addresses = await raceAbort(request.signal, network!.resolve(target.hostname));
      // `fetch` would look the name up again, and could get another address (DNS rebinding).
      return addresses.some(network!.isPrivateHost) ? "private" : await network!.post(target, addresses, request);
    }
    // A redirect could lead to an unlisted host.
    const response = await (customFetch ?? fetch)(url, { ...request, method: "POST", redirect: "manual" });
    await response.body?.cancel();
    return response.status;
  }

  async #sign(text: string): Promise<string> {
    const algorithm = { name: "HMAC", hash: "SHA-256" };
    const key = await crypto.subtle.importKey("raw", this.#secret, algorithm, false, ["sign"]);
    return toBase64(new Uint8Array(await crypto.subtle.sign("HMAC", key, encoder.encode(text))));
  }
}

/** Percent-encodes a run ID that a header would reject or trim, or whose bytes receivers decode differently. */
function toWebhookId(runId: string): string {
  return /[\u0080-\uffff]|^ | $/.test(runId) ? encodeURIComponent(runId) : runId;
}

function hostOf(url: string): string {
  return URL.parse(url)?.host ?? "";
}

/** Omits a result that exceeds the body limit. The receiver can fetch it through the API. */
function buildPayload({ run: view, output, interrupts }: RunResult, timestamp: number, isInside: boolean): string {
  // A tenant or an end user chooses the URL of its own run.
  const isOperators = view.user === undefined && !withoutZone(view.runId).startsWith(`${view.caller}/`);
  const run = isOperators ? view : withoutStacks(view);
  const envelope = { type: `run.${run.status}`, timestamp: new Date(timestamp * 1_000).toISOString() };
  if (!isInside) return JSON.stringify({ ...envelope, data: { run: redactedOutcome(run) } });
  const whole = JSON.stringify({ ...envelope, data: { run, output, interrupts } });
  return encoder.encode(whole).length <= maxBodyBytes ? whole : JSON.stringify({ ...envelope, data: { run } });
}

/** Returns the fields that may leave a residency zone, which exclude text from callers and nodes. */
function redactedOutcome({ runId, status, attempt, createdAtMs, error }: RunView): object {
  return { runId, status, attempt, createdAtMs, ...(error ? { error: { code: error.code } } : {}) };
}
