/** Makes the options of a UI message stream durable: its messages, its message ID, and the callbacks that save it. */
import type { Fields } from "../../durable/fields.ts";
import { endCallbacks, saveWithRetries } from "../execution/recovery-retries.ts";
import { restoreApprovals } from "../execution/restore-approvals.ts";
import { currentTurn, type Turn } from "../execution/turn.ts";
import { messagesPrefix } from "../execution/turn-values.ts";

type Callback = (event: Fields) => unknown;

const endTask = "onEnd";

/** Version 6 passes the options of `createAgentUIStream` on to the result's method. */
const recordedCallbacks: WeakSet<object> = new WeakSet();

/** Returns the options unchanged outside a turn's body. */
export function recordUIOptions(
  name: string,
  options: Fields,
  stepCallbacks: readonly string[] = ["onStepEnd", "onStepFinish"],
): Fields {
  const turn = currentTurn();
  const callbacks = [...endCallbacks, ...stepCallbacks].filter((each) => typeof options[each] === "function");
  const generators = ["generateId", "generateMessageId"].filter((each) => typeof options[each] === "function");
  if (!turn || callbacks.length + generators.length + (options.originalMessages ? 1 : 0) === 0) return options;
  const key = turn.keys.next(name);
  if (generators.length > 0) turn.keepsMessageId = true;
  const recorded: Record<string, unknown> = { ...options };
  if (options.originalMessages) recorded.originalMessages = keepMessages(turn, key, options.originalMessages);
  for (const each of generators) recorded[each] = () => turn.keep(`ID of ${key}`, (options[each] as () => string)());
  for (const each of callbacks) {
    const callback = options[each] as Callback;
    if (recordedCallbacks.has(callback)) continue;
    recorded[each] = (endCallbacks.includes(each) ? recordEnd : recordStepEnd)(turn, key, callback);
    recordedCallbacks.add(recorded[each] as Callback);
  }
  return recorded;
}

/** Returns the UI messages of the first execution, since the application's history may have grown. */
export function keepMessages(turn: Turn, key: string, given: unknown): unknown {
  const messages = restoreApprovals(turn.keep(messagesPrefix + key, given));
  const last = Array.isArray(messages) ? (messages.at(-1) as Fields | undefined) : undefined;
  if (last?.role === "assistant") turn.continuedMessage = last;
  return messages;
}

function recordEnd(turn: Turn, key: string, callback: Callback): Callback {
  const wasSaved = turn.hasFinishedTask(endTask);
  return async (event) => {
    let hasStarted = false;
    const save = async () => {
      hasStarted = true;
      await saveWithRetries(turn.context, () => callback(event));
    };
    try {
      // A retry of a failed run has a new answer to save.
      const name = turn.failure || turn.budget.error ? `${endTask} after a failure` : endTask;
      if (!turn.isClosed) await turn.task({ name, id: key }, save);
    } catch (thrown) {
      if (hasStarted || !turn.isStopped) throw thrown;
      // A stopped run can store nothing, so this save is a best effort. It must not replace a whole answer that is already saved.
      if (!wasSaved) await turn.runNested([], save);
    }
  };
}

function recordStepEnd(turn: Turn, key: string, callback: Callback): Callback {
  let step = 0;
  return async (event) => {
    if (turn.isClosed || turn.context.signal.aborted) return;
    await turn.task({ name: "onUIMessageStepEnd", id: `${key}/${step++}` }, async () => void (await callback(event)));
  };
}
