/** Keeps callbacks and telemetry from firing again for what an earlier execution has done. */
import type { TelemetryOptions } from "ai";
import { outsideBody } from "../../../../engine/graph/nodes/body-context.ts";
import { AgentmaticError } from "../../../../errors.ts";
import type { Fields } from "../fields.ts";
import { mapValues } from "../stored-values.ts";
import type { CallRecorder } from "./call-recorder.ts";

type Callback = (event: Fields) => unknown;

/** These fire per token or are not awaited, so they are muted during a replay instead of being stored. `onError` has its own rule. */
const unstoredCallbacks: ReadonlySet<string> = new Set(["onChunk", "onInputDelta", "onWarning", "onError"]);

const wrappers: WeakSet<object> = new WeakSet();

export function isCallbackName(name: string): boolean {
  return /^(experimental_)?on[A-Z]/.test(name);
}

/** Wraps the callbacks among these settings. `owner` tells apart those of one name. */
export function wrapCallbacks<Settings extends object>(
  settings: Settings,
  owner: string,
  recorder: CallRecorder,
): Settings {
  const wrapped = { ...settings } as Record<string, unknown>;
  for (const [name, value] of Object.entries(settings))
    if (typeof value === "function" && isCallbackName(name) && !wrappers.has(value))
      wrapped[name] = wrapCallback(name, value.bind(settings), owner, recorder);
  return wrapped as Settings;
}

export function wrapTelemetry(telemetry: TelemetryOptions | undefined, recorder: CallRecorder): unknown {
  const integrations = [telemetry?.integrations ?? globalThis.AI_SDK_TELEMETRY_INTEGRATIONS ?? []].flat();
  if (telemetry?.isEnabled === false || integrations.length === 0) return telemetry;
  const wrapIntegration = (integration: object, index: number) =>
    mapValues(listMethods(integration), (method, name) => {
      if (isCallbackName(name)) return wrapCallback(name, method, `telemetry ${index}`, recorder);
      return (event: { execute(): unknown }) => (recorder.isReplaying ? event.execute() : method(event));
    });
  return { ...telemetry, integrations: integrations.map(wrapIntegration) };
}

/**
 * Returns a callback that sends its events to the caller. An event can be lost with the process that executes the call, so every execution
 * sends it again, with a key by which the caller recognizes it.
 */
export function forwardCallback(
  name: string,
  recorder: CallRecorder,
  send: (event: Fields, key: string) => unknown,
): Callback {
  const counts = new Map<string, number>();
  const forward: Callback = (event) => {
    const place = `${name}/${event.stepNumber ?? recorder.step}/${toolCallIdOf(event)}`;
    const count = counts.get(place) ?? 0;
    counts.set(place, count + 1);
    return send(event, `${place}/${count}`);
  };
  wrappers.add(forward);
  return forward;
}

function toolCallIdOf(event: Fields): unknown {
  return event.toolCallId ?? (event.toolCall as Fields | undefined)?.toolCallId ?? "";
}

export function wrapCallback(name: string, given: Callback, owner: string, recorder: CallRecorder): Callback {
  // A replay skips the callback, so its requests and random draws are not those of a workflow's body.
  const callback: Callback = (event) => outsideBody(() => given(event));
  const wrapper: Callback = (event) => {
    const { signal } = recorder.context;
    // A run that moves to another worker has not been aborted.
    if (signal.aborted)
      return name === "onAbort" && AgentmaticError.is(signal.reason, "Cancelled", "DeadlineExceeded")
        ? callback(event)
        : undefined;
    if (recorder.isClosed) return undefined;
    if (name === "onAbort") return callback(event);
    if (name === "onError" && !recorder.isCommitted) return recorder.notifyError(owner, () => callback(event));
    if (unstoredCallbacks.has(name)) return recorder.isReplaying ? undefined : callback(event);
    return recorder.notify(name, `${owner}/${toolCallIdOf(event)}`, () => callback(event));
  };
  wrappers.add(wrapper);
  return wrapper;
}

/** An integration may be an instance of a class. */
function listMethods(integration: object): Record<string, Callback> {
  const methods: Record<string, Callback> = {};
  for (let owner: object | null = integration; owner; owner = Object.getPrototypeOf(owner))
    for (const name of Object.getOwnPropertyNames(owner)) {
      const value = (isCallbackName(name) || name.startsWith("execute")) && (integration as Fields)[name];
      if (typeof value === "function") methods[name] = value.bind(integration);
    }
  return methods;
}
