/**
 * Delivers a signed webhook when a run ends. Any coordinator can retry a failed delivery.
 *
 * Requests follow Standard Webhooks version 1 (https://github.com/standard-webhooks/standard-webhooks):
 * `webhook-signature` is `v1,` plus the base64 HMAC-SHA256 of `id.timestamp.body`. `webhook-id` is the run ID, which
 * lets receivers deduplicate.
 */

import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { RunResult, RunsApi, RunView } from "../../run/api/runs-api.ts";
import { type BackgroundJob, jobIntervalsMs } from "../../run/background-job.ts";
import { withoutZone } from "../../run/ids.ts";
import { outboundSettings } from "../../run/residency/outbound/outbound-settings.ts";
import type { ResidencyEnforcer } from "../../run/residency/residency-enforcer.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import { logNames, terminalStatuses } from "../../run/run-record.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { type Webhook, webhookPrefix } from "../../run/store/webhook-documents.ts";
import { toBase64 } from "../../storage/checkpoint/codec/base64.ts";
import { backoffDelayMs } from "../../util/backoff.ts";
import { outsideRequest } from "../../util/outside-request.ts";
import { raceAbort } from "../../util/race-abort.ts";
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

/** Where to send a report, and the run whose report goes first. */
export type WebhookRoute = { readonly url: string; readonly after?: string | undefined } | "later" | "drop";

export interface WebhooksOptions extends WebhookSettings {
  /** Called before each attempt. Default: the stored URL. */
  readonly route?: (webhook: Webhook) => Promise<WebhookRoute>;
  readonly network?: WebhookNetwork | undefined;
  readonly documents: DocumentStore;
  readonly runs: Pick<RunsApi, "get" | "wait">;
  /** Looks up a run's residency rule. */
  readonly scope?: { includesRun(runId: string): Promise<boolean> };
  readonly enforcer: Pick<ResidencyEnforcer, "isInside" | "ruleOf">;
  readonly ports: Ports;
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
  /** The deliveries in progress, by run ID. */
  readonly #inFlight: Map<string, Promise<void>> = new Map();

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
    this.#deliveries = new DeliveryQueue((runId) => {
      const delivery = this.#deliverIfDue(runId).finally(() => this.#inFlight.delete(runId));
      this.#inFlight.set(runId, delivery);
      return delivery;
    });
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
    this.#deliveries.close();
    this.#closing.abort();
    await this.#due.close();
  }

  /** Delivers the webhook of a run that has ended, without waiting for the next poll. */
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

  /** Returns the undelivered webhooks. */
  list(): Promise<readonly Webhook[]> {
    return this.#collection.values();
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
    if (!this.#localRuns.has(runId) && (await this.#isDue(entry))) this.#deliveries.add(hostOf(url), runId);
  }

  /** Returns true if the run has ended. Deletes an expired entry whose run was never accepted. */
  async #isDue(entry: DocumentEntry<Webhook>): Promise<boolean> {
    const { runId, nextMs } = entry.value;
    const run = await this.#findRun(runId);
    const isOrphaned = !run && nextMs <= this.#options.ports.clock.wallMs();
    if (isOrphaned && (await this.#options.scope?.includesRun(runId)) !== false) await this.#collection.remove(entry);
    return run !== undefined && terminalStatuses.has(run.status);
  }

  /** Never rejects. A later poll retries after a failure. */
  async #deliverIfDue(runId: string): Promise<void> {
    const { clock } = this.#options.ports;
    try {
      const entry = await this.#collection.get(runId);
      if (!entry || (entry.value.tries > 0 && entry.value.nextMs > clock.wallMs())) return;
      if (await this.#isDue(entry)) await this.#deliver(entry);
    } catch (thrown) {
      this.#logFailure(runId, thrown);
    }
  }

  #logFailure(runId: string, thrown: unknown): void {
    const { code } = AgentmaticError.from(thrown);
    this.#options.ports.logger.log("warn", "Failed to process a webhook; retrying at the next poll", { runId, code });
  }

  async #deliver(entry: DocumentEntry<Webhook>): Promise<void> {
    const { ports, runs, enforcer, regions = {} } = this.#options;
    const { runId, tries, replaced } = entry.value;
    const residency = await enforcer.ruleOf(runId);
    // This process may not read the result, so a coordinator in an allowed region delivers it.
    if (!enforcer.isInside(residency) || (await this.#options.scope?.includesRun(runId)) === false) return;
    const route: WebhookRoute = (await this.#options.route?.(entry.value)) ?? { url: entry.value.url };
    if (route === "drop") await this.#collection.remove(entry);
    if (typeof route === "string") return;
    const { url, after = "" } = route;
    await this.#inFlight.get(after);
    // Recording the attempt first acts as a lease: only one coordinator sends, and others retry if it crashes.
    const waitMs = Math.ceil(backoffDelayMs(deliveryBackoff, tries, ports.random));
    const tried: Webhook = {
      runId,
      url,
      replaced,
      tries: tries + 1,
      nextMs: ports.clock.wallMs() + responseTimeoutMs + waitMs,
    };
    if (!(await this.#collection.put(runId, tried, entry))) return;
    const result = await runs.wait(runId);
    const isInside =
      !residency ||
      allowsRegion(residency, regions[hostOf(url)] ?? outboundSettings().hosts.regionOf(new URL(url)) ?? "");
    const problem = await outsideRequest(() =>
      this.#send(url, replaced ? `${runId}~replaced` : runId, replaced ? asReplaced(result) : result, isInside),
    );
    if (this.#closing.signal.aborted && problem !== undefined) return;
    const current = await this.#collection.get(runId);
    if (!current || current.value.tries !== tried.tries) return;
    const isFinalAttempt = tried.tries >= maxDeliveryAttempts;
    if (problem === undefined || isFinalAttempt) await this.#collection.remove(current);
    else await this.#collection.put(runId, { ...tried, problem }, current);
    if (problem === undefined) return;
    const text = isFinalAttempt
      ? "Webhook delivery failed on the final attempt; giving up"
      : "Webhook delivery failed; retrying with backoff";
    ports.logger.log(isFinalAttempt ? "error" : "warn", text, {
      ...logNames({ runId, correlationId: result.run.correlationId, residency }),
      tries: tried.tries,
      problem,
    });
  }

  async #findRun(runId: string): Promise<RunView | undefined> {
    try {
      return await this.#options.runs.get(runId);
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "NotFound")) return undefined;
      throw thrown;
    }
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

function asReplaced({ run, output }: RunResult): RunResult {
  const message = "New input replaced the unanswered question.";
  const error = { code: "Cancelled", message, details: { reason: "replaced" } } as const;
  return { run: { ...run, status: "cancelled", error }, output, interrupts: [] };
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
