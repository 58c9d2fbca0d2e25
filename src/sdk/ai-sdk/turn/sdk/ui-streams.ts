/** The SDK's UI stream helpers. Outside the body of a turn they are the plain functions. */
import type * as ai from "ai";
import { AgentmaticError } from "../../../../errors.ts";
import { overrideMethods } from "../../../../util/override-methods.ts";
import type { Fields } from "../../durable/fields.ts";
import type { UIChunk } from "../../ui-stream/ui-stream-protocol.ts";
import { markForRetry } from "../execution/recovery-retries.ts";
import { currentTurn, type Turn } from "../execution/turn.ts";
import { hideCredentials, resultForPage } from "./hide-credentials.ts";
import { keepMessages, recordUIOptions } from "./record-ui-options.ts";
import { requireSdk } from "./require-sdk.ts";

interface Writer {
  write(part: UIChunk): void;
  merge(stream: ReadableStream<UIChunk>): void;
}

type Execute = (options: { readonly writer: Writer }) => unknown;

/**
 * The AI SDK's `createUIMessageStream`. In a turn, the message keeps its ID, `onEnd` and `onFinish` run once as a task, and the parts
 * that tools and callbacks write are stored with their results.
 */
export const createUIMessageStream: typeof ai.createUIMessageStream = ((options: Fields) => {
  const sdk = requireSdk();
  const turn = currentTurn();
  if (!turn) return sdk.createUIMessageStream(options as never);
  const recorded = recordUIOptions("createUIMessageStream", {
    ...options,
    generateId: options.generateId ?? sdk.generateId,
  });
  return sdk.createUIMessageStream({ ...recorded, execute: recordExecute(turn, options.execute as Execute) } as never);
}) as never;

/**
 * The AI SDK's `toUIMessageStream`. In a turn, the message keeps its ID, and `onEnd` and `onFinish` run once as a task.
 *
 * @throws `Unsupported` on version 6, which has only `result.toUIMessageStream()`.
 */
export const toUIMessageStream: typeof ai.toUIMessageStream = ((options: Fields) => {
  const convert = requireSdk().toUIMessageStream;
  const stream = currentTurn()?.hasPrivateOutputs ? hideCredentials(options.stream as never) : options.stream;
  if (convert) return convert(recordUIOptions("toUIMessageStream", { ...options, stream }) as never);
  throw new AgentmaticError("Unsupported", 'toUIMessageStream needs "ai" 7. Call result.toUIMessageStream() instead.');
}) as never;

/** The AI SDK's `createAgentUIStream`, which saves like `toUIMessageStream`. Its agent must be this module's `ToolLoopAgent`. */
export const createAgentUIStream: typeof ai.createAgentUIStream = ((options: Fields) =>
  requireSdk().createAgentUIStream(recordAgentOptions(options) as never)) as never;

/** The AI SDK's `createAgentUIStreamResponse`. See `createAgentUIStream`. */
export const createAgentUIStreamResponse: typeof ai.createAgentUIStreamResponse = ((options: Fields) =>
  requireSdk().createAgentUIStreamResponse(recordAgentOptions(options) as never)) as never;

function recordExecute(turn: Turn, execute: Execute): Execute {
  const key = turn.keys.next("writer");
  // The SDK turns the error into a chunk that hides its cause.
  const report = (error: unknown) => {
    if (turn.mayRetry) turn.halt(markForRetry(error));
    turn.failure = { error };
    throw error;
  };
  return ({ writer, ...rest }) => {
    try {
      const result = execute({ ...rest, writer: { ...writer, ...recordWriter(turn, key, writer) } });
      return result && Promise.resolve(result).catch(report);
    } catch (thrown) {
      return report(thrown);
    }
  };
}

function recordWriter(turn: Turn, key: string, writer: Writer): Writer {
  const write = turn.recordWrites(key, (part) => writer.write(part));
  return {
    write(part) {
      if (part.type === "start-step" && !currentTurn()) turn.hasNestedStream = true;
      const namesMessage = part.type === "start" && part.messageId && currentTurn();
      write(namesMessage ? { ...part, messageId: turn.keep(turn.keys.next(`ID of ${key}`), part.messageId) } : part);
    },
    merge(stream) {
      if (turn.haltIfInTask("merged a stream")) return;
      if (!currentTurn()) turn.hasNestedStream = true;
      turn.run(() => writer.merge(stream));
    },
  };
}

/** Here `onStepEnd` is a callback of the agent, which records it. */
function recordAgentOptions(options: Fields): Fields {
  const turn = currentTurn();
  if (!turn) return options;
  const uiMessages = keepMessages(turn, turn.keys.next("uiMessages"), options.uiMessages);
  const given = options.agent as { stream(parameters: Fields): Promise<object> };
  const agent = overrideMethods(given, {
    async stream(parameters: Fields) {
      const result = await given.stream(parameters);
      return turn.hasPrivateOutputs ? resultForPage(result) : result;
    },
  });
  return recordUIOptions("createAgentUIStream", { ...options, agent, uiMessages }, ["onUIMessageStepEnd"]);
}
