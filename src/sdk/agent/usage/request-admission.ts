/**
 * Admits a run's concurrent model requests so that at most one response exceeds a budget. A request starts only if the budget would
 * still allow it after each request in flight had used its maximum. Requests without a known maximum thus take turns.
 */

import type { LanguageModelV4CallOptions } from "@ai-sdk/provider";
import type { TaskContext } from "../../../engine/calls/task-context.ts";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import type { BudgetAccount } from "../../../engine/policy/budget/budget-account.ts";
import { costOfTokens, type Price } from "../../../run/model-price.ts";
import { noSpending, type Spending, sumSpending } from "../../../run/model-usage.ts";
import { raceAbort } from "../../../util/concurrency/race-abort.ts";
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";

type Content = Pick<LanguageModelV4CallOptions, "prompt" | "tools" | "responseFormat">;

interface Model {
  readonly price?: Price | undefined;
  readonly settings?:
    | {
        readonly maxOutputTokens?: number | undefined;
        readonly reasoning?: unknown;
        readonly providerOptions?: unknown;
      }
    | undefined;
}

export interface BudgetedRequest<Response> {
  readonly accounts: readonly BudgetAccount[];
  readonly request: Content;
  /** The model, followed by its fallbacks. */
  readonly models: readonly [Model, ...Model[]];
  readonly lastInputTokens?: number;
  readonly signal: AbortSignal;
  send(): Promise<Response>;
  usageOf(response: Response): Spending | undefined;
}

interface Reservation {
  readonly accounts: readonly BudgetAccount[];
  readonly maximum: Spending;
  /** How many requests enclose this one. A model's middleware may call another model, which must not wait for its own caller. */
  readonly depth: number;
}

interface Queue {
  readonly inFlight: Set<Reservation>;
  /** One callback for each waiting request. It removes itself once it has admitted or refused the request. */
  readonly waiting: Set<() => void>;
}

interface ReservationStorage {
  run<T>(reservation: Reservation, body: () => T): T;
  getStore(): Reservation | undefined;
}

/** What a provider may add to a prompt, such as its instructions for calling tools. */
const addedPromptTokens = { plain: 256, withTools: 1_024 };
/** The reservation of a request without a known maximum. It is finite, so that a limit that is not set still has room. */
const unknownMaximum: Spending = { calls: 1, inputTokens: 1e30, outputTokens: 0, cost: 1e30 };
const queuesByAttempt: WeakMap<object, Queue> = new WeakMap();
let enclosingRequests: ReservationStorage | undefined;

/** Waits for the request's turn, sends it, and adds its usage to the accounts. Throws `BudgetExceeded` instead of sending it. */
export async function sendWithinBudget<Response>(
  context: NodeContext,
  request: BudgetedRequest<Response>,
): Promise<Response> {
  const { accounts, send } = request;
  if (accounts.length === 0) return await send();
  const attempt = (context as TaskContext).taskAttempt.caller;
  const { root } = attempt.options.scope.cancellation;
  const queue = queuesByAttempt.get(root) ?? { inFlight: new Set(), waiting: new Set() };
  queuesByAttempt.set(root, queue);
  enclosingRequests ??= createStorage();
  const outer = enclosingRequests?.getStore();
  const depth = outer && queue.inFlight.has(outer) ? outer.depth + 1 : 0;
  const reservation = { accounts, maximum: findMaximum(request), depth };
  const admitted = Promise.withResolvers<void>();
  const tryToAdmit = () => {
    try {
      if (!fits(request, depth, queue)) return;
      queue.inFlight.add(reservation);
      admitted.resolve();
    } catch (thrown) {
      admitted.reject(thrown);
    }
    queue.waiting.delete(tryToAdmit);
  };
  try {
    queue.waiting.add(tryToAdmit);
    tryToAdmit();
    const turn = raceAbort(request.signal, admitted.promise);
    if (queue.waiting.has(tryToAdmit)) attempt.pauseIdleTimeout(turn.catch(() => undefined));
    await turn;
    const sent = (async () => {
      const response = await (enclosingRequests ? enclosingRequests.run(reservation, send) : send());
      for (const account of accounts) account.add(request.usageOf(response) ?? noSpending);
      return response;
    })();
    // An abort releases the reservation at once, so that a client that ignores its signal cannot block the retry.
    raceAbort(request.signal, sent).catch(() => release(queue, reservation));
    return await sent;
  } finally {
    queue.waiting.delete(tryToAdmit);
    release(queue, reservation);
  }
}

function release({ inFlight, waiting }: Queue, reservation: Reservation): void {
  if (inFlight.delete(reservation)) for (const tryToAdmit of waiting) tryToAdmit();
}

/** Returns false if the request has to wait. Throws if the usage so far rules it out. */
function fits(
  { accounts, models: [{ price }], lastInputTokens = 0 }: BudgetedRequest<unknown>,
  depth: number,
  { inFlight }: Queue,
): boolean {
  for (const account of accounts) account.check(price, lastInputTokens);
  return accounts.every((account) => {
    const others = [...inFlight].filter((each) => each.depth >= depth && each.accounts.includes(account));
    return account.allows(price, lastInputTokens, sumSpending(others.map(({ maximum }) => maximum)));
  });
}

/** Returns an upper bound of the request's usage. A token has at least one byte, so the prompt's size bounds its tokens. */
function findMaximum({ request, models }: BudgetedRequest<unknown>): Spending {
  if (!models.every(limitsOutput) || !isOnlyText(request)) return unknownMaximum;
  const { prompt, tools = [], responseFormat } = request;
  const bytes = new TextEncoder().encode(JSON.stringify([prompt, tools, responseFormat])).length;
  const input = bytes + (tools.length > 0 ? addedPromptTokens.withTools : addedPromptTokens.plain);
  const output = Math.max(...models.map(({ settings }) => settings!.maxOutputTokens!));
  const costs = models.flatMap(({ price }) =>
    [0, input].map((cacheWrite) => costOfTokens({ input, output, cacheRead: 0, cacheWrite }, price)),
  );
  return { calls: 1, inputTokens: input, outputTokens: output, cost: Math.max(...costs) };
}

/** Whether `maxOutputTokens` bounds the output. With reasoning it may not, since some providers allow reasoning tokens on top. */
function limitsOutput({
  settings: { maxOutputTokens, reasoning = "none", providerOptions = {} } = {},
}: Model): boolean {
  return (
    maxOutputTokens !== undefined &&
    reasoning === "none" &&
    !/thinking|reasoning/i.test(JSON.stringify(providerOptions))
  );
}

/** Whether the prompt's size bounds its tokens. A file's URL or a provider-executed tool can expand to any number of tokens. */
function isOnlyText({ prompt, tools = [] }: Content): boolean {
  const hasFiles = ({ content }: Content["prompt"][number]) =>
    typeof content !== "string" &&
    content.some(
      (part) => part.type.endsWith("file") || (part.type === "tool-result" && part.output.type === "content"),
    );
  return !prompt.some(hasFiles) && !tools.some(({ type }) => type === "provider");
}

function createStorage(): ReservationStorage | undefined {
  const hooks = findBuiltinModule<{ AsyncLocalStorage: new () => ReservationStorage }>("node:async_hooks");
  return hooks && new hooks.AsyncLocalStorage();
}
