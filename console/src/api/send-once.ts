/** Makes an action idempotent when the user repeats it after a lost response, even from another form or after a reload. */
import { Code, ConnectError } from "@connectrpc/connect";
import { zoned, zoneOf } from "../../../src/run/ids.ts";
import { hashJson } from "../../../src/run/request/metadata.ts";
import { formatTime } from "../format.ts";
import { dismissOutcome, postOutcome } from "./outcomes.ts";

interface Action<Keys, Result> {
  /** What the user has asked for. It must leave out whatever the action itself changes, such as the ID of the open wait. */
  readonly identity: readonly unknown[];
  /** Names the action for the user. It is stored in the browser, so it must hold none of a run's content. */
  readonly title: string;
  readonly runId?: string;
  /** Makes the checks and choices that depend on the server's state. Returns the IDs that make the request idempotent, as JSON. */
  prepare(): Keys | Promise<Keys>;
  send(keys: Keys, isRepeat: boolean): Promise<Result>;
}

/** An action that the server has neither accepted nor refused, as far as this tab knows. */
interface Unconfirmed<Keys = unknown> {
  readonly title: string;
  readonly runId?: string;
  readonly sentAtMs: number;
  readonly keys: Keys;
}

/** These codes mean that the server refused the request. After any other error, it may have applied the request. */
const refusals = [Code.InvalidArgument, Code.FailedPrecondition, Code.NotFound, Code.AlreadyExists];
const storagePrefix = `agentmatic.unconfirmed ${location.pathname} `;

const inFlight = new Map<string, Promise<unknown>>();

/**
 * Until the server has accepted or refused an action, an equal one is sent with the same keys and without `prepare`, whose checks
 * would now see the action's own effect. While its request is in flight, as after a double click, an equal action only awaits it.
 */
export function sendOnce<Keys, Result>(action: Action<Keys, Result>): Promise<Result> {
  // The identity may hold credentials, so only its hash is stored.
  const id = storagePrefix + hashJson(JSON.stringify(action.identity), 32);
  if (!inFlight.has(id))
    inFlight.set(
      id,
      sendWithStoredKeys(id, action).finally(() => inFlight.delete(id)),
    );
  return inFlight.get(id) as Promise<Result>;
}

/** Tells the user about the actions that were still unconfirmed when the page was reloaded. */
export function postUnconfirmedActions(): void {
  for (const id of Object.keys(sessionStorage).filter((key) => key.startsWith(storagePrefix))) {
    const { title, runId, sentAtMs } = readUnconfirmed(id)!;
    const text = `It was sent on ${formatTime(sentAtMs)}, and may or may not have taken effect. If you repeat it unchanged, it takes effect only once.`;
    postOutcome({
      id: outcomeId(title, runId),
      ...(runId && { runId }),
      tone: "warn",
      title: `Not confirmed: ${title}`,
      text,
    });
  }
}

/** Returns a random ID in the residency zone of `neighborId`. `randomUUID` would need HTTPS. */
export function randomId(neighborId = ""): string {
  const parts = [...crypto.getRandomValues(new BigUint64Array(2))];
  return zoned(zoneOf(neighborId), parts.map((part) => part.toString(36)).join(""));
}

async function sendWithStoredKeys<Keys, Result>(id: string, action: Action<Keys, Result>): Promise<Result> {
  const { title, runId } = action;
  const earlier = readUnconfirmed<Keys>(id);
  const subject = { title, ...(runId && { runId }) };
  const sent = earlier ?? { ...subject, keys: await action.prepare(), sentAtMs: Date.now() };
  // The page may be reloaded before the response arrives.
  sessionStorage.setItem(id, JSON.stringify(sent));
  try {
    const result = await action.send(sent.keys, earlier !== undefined);
    sessionStorage.removeItem(id);
    // The user may have meant a second, equal action, and must learn that there was none.
    if (earlier) {
      const text = `This repeated your request of ${formatTime(sent.sentAtMs)}, which cannot take effect twice. For a second effect, send it again.`;
      postOutcome({ ...subject, id: outcomeId(title, runId), tone: "info", title: `Confirmed: ${title}`, text });
    }
    return result;
  } catch (error) {
    if (!(error instanceof ConnectError) || refusals.includes(error.code)) {
      sessionStorage.removeItem(id);
      dismissOutcome(outcomeId(title, runId));
    }
    throw error;
  }
}

function readUnconfirmed<Keys>(id: string): Unconfirmed<Keys> | undefined {
  return JSON.parse(sessionStorage.getItem(id) ?? "null") ?? undefined;
}

/** The calls of a bulk action share one outcome. */
function outcomeId(title: string, runId: string | undefined): string {
  return JSON.stringify([title, runId]);
}
