/** The commands of stream protocol v2. */
import { AgentmaticError } from "../../../../errors.ts";
import type { JsonObject } from "../../../../run/request/json-types.ts";
import { createRun } from "../../actions/create-run.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { ignoreNotFound } from "../../request/api-errors.ts";
import { RequestFields } from "../../request/request-fields.ts";
import { toPublicId } from "../../request/zone-prefixed-ids.ts";
import { detailsOf } from "../../runs/run-views.ts";
import { authorizeThread } from "../../thread-records/thread-access.ts";
import { readWireState } from "../../threads/state-views.ts";
import { seqsPerRun } from "./event-encoder.ts";

type Reply = { type: "success"; result: object; meta?: object } | { type: "error"; error: string; message: string };
type Command = (call: ApiCall, threadId: string, params: RequestFields) => Promise<Reply>;

const commands: ReadonlyMap<string, Command> = new Map<string, Command>([
  ["run.start", (call, threadId, { json }) => startRun(call, threadId, { ...json, if_not_exists: "create" })],
  ["input.respond", respondToInterrupts],
  ["state.get", getState],
]);

/** A mistake in the command is an error reply. Other errors, such as denied access, keep their HTTP status. */
export async function executeCommand(call: ApiCall, threadId: string, fields: RequestFields): Promise<object> {
  const id = fields.integer("id") ?? null;
  const method = fields.requiredString("method");
  const command = commands.get(method);
  if (!command)
    return { id, ...errorReply("unknown_command", `${method} is not one of ${[...commands.keys()].join(", ")}.`) };
  try {
    return { id, ...(await command(call, threadId, fields.nested("params"))) };
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "InvalidArgument", "Unsupported")) throw thrown;
    return { id, ...errorReply(thrown.code === "Unsupported" ? "not_supported" : "invalid_argument", thrown.message) };
  }
}

async function startRun(call: ApiCall, threadId: string, body: JsonObject): Promise<Reply> {
  const run = await createRun(call, threadId, new RequestFields({ ...body, stream_subgraphs: true }), "protocol");
  const meta = { thread_id: threadId, applied_through_seq: (detailsOf(run).ordinal ?? 1) * seqsPerRun };
  return { type: "success", result: { run_id: toPublicId(call, run.runId) }, meta };
}

async function respondToInterrupts(call: ApiCall, threadId: string, params: RequestFields): Promise<Reply> {
  const thread = await authorizeThread(call, threadId);
  const responses = params.list("responses")?.length ? params.nestedList("responses") : [params];
  const resume = Object.fromEntries(
    responses.map((entry) => [entry.requiredString("interrupt_id"), entry.value("response") ?? null]),
  );
  const state = await call.runs.getState({ threadId: thread.threadId }).catch(ignoreNotFound);
  const unknown = Object.keys(resume).find((id) => !state?.interrupts.some((pending) => pending.id === id));
  if (unknown) return errorReply("no_such_interrupt", `Interrupt ${unknown} is not pending on this thread.`);
  const { update = null, goto = null, ...options } = params.json;
  const assistant_id = thread.metadata.assistant_id ?? thread.graph ?? null;
  return await startRun(call, threadId, { ...options, assistant_id, command: { resume, update, goto } });
}

async function getState(call: ApiCall, threadId: string, params: RequestFields): Promise<Reply> {
  const ns = params.strings("namespace")?.join("|") || undefined;
  const keys = params.strings("keys");
  const state = await readWireState(call, await authorizeThread(call, threadId), { ns });
  const values = keys
    ? Object.fromEntries(Object.entries(state.values ?? {}).filter(([key]) => keys.includes(key)))
    : state.values;
  const id = (state.checkpoint as JsonObject).checkpoint_id;
  return { type: "success", result: { values, checkpoint: id ? { id, ns } : undefined } };
}

function errorReply(error: string, message: string): Reply {
  return { type: "error", error, message };
}
