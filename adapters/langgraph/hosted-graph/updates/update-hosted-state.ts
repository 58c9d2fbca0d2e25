/** Applies a state update or a thread fork to the companion thread, once across all of the run's attempts. */

import { parseStateUpdate } from "../../../../src/engine/records/requests/state-update-request.ts";
import type { RuntimeContext } from "../../../../src/engine/scope/runtime-context.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { hostedUpdateKey } from "../../../../src/run/request/hosted-update-key.ts";
import { encodeNamespace } from "../../../../src/storage/checkpoint/langgraph/namespace-encoding.ts";
import { copyThread } from "../../../../src/storage/transfer/thread-transfer.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { AgentmaticSaver } from "../../checkpointer/agentmatic-saver.ts";
import { belongsToInvocation, claimRunPrefix } from "../../checkpointer/claim-run-ids.ts";
import { toStoredThreadId } from "../../codec/stored-thread-id.ts";
import { type CompiledLangGraph, copyGraph, deltaChannelNames } from "../compiled-graph-helpers.ts";
import { importLangGraph } from "../lazy-import-langgraph.ts";
import type { CompanionThreadSync } from "../persistence/companion-thread-sync.ts";
import { publishCopiedHistory } from "../persistence/publish-copied-history.ts";
import { addDeltaValues, needsDeltaValues, type PutArguments } from "../persistence/subgraph-delta-values.ts";
import { type HostedSettings, hasPlainOptions, omitReservedKeys } from "../request/decode-run-settings.ts";
import { fromWire, type WireValue } from "../values/wire-values.ts";
import { prependStoppedMessages } from "./stopped-text.ts";

export interface HostedUpdate {
  readonly values: unknown;
  readonly asNode?: string | undefined;
  readonly goto?: readonly unknown[] | undefined;
  readonly checkpointId?: string | undefined;
  readonly ns?: string | undefined;
  readonly configurable?: Readonly<Record<string, unknown>> | undefined;
}

/** Returns what `LangGraphGraph.updateState` sent, or undefined for any other run. */
export async function readClientUpdate(run: RuntimeContext): Promise<HostedUpdate | undefined> {
  if (run.request.kind !== "update" || hasPlainOptions(run)) return undefined;
  const request = parseStateUpdate(run.input());
  const wire = request.kind === "update" && isObject(request.values) && request.values[hostedUpdateKey];
  if (!wire) return undefined;
  const update = (await fromWire(wire as WireValue)) as HostedUpdate;
  return { ...update, configurable: omitReservedKeys(update.configurable) };
}

export async function updateHostedState(
  run: RuntimeContext,
  graph: CompiledLangGraph,
  thread: CompanionThreadSync,
  settings: HostedSettings,
): Promise<void> {
  const request = parseStateUpdate(run.input());
  const { configurable } = settings.config;
  if (request.kind === "copy") {
    await copyCompanion(run, thread, request.threadId);
    const { checkpointId } = request;
    const head = await run.saver.head(toStoredThreadId(run.scope.threadId));
    if (head) thread.failoverCheck.recordCommit(head);
    if (head?.checkpointId !== checkpointId)
      await applyUpdate(run, graph, thread, { values: null, asNode: "__copy__", checkpointId, configurable });
    // The service reads all other channels directly from the companion.
    if (deltaChannelNames(graph).length > 0) await publishCopiedHistory(run, graph, thread);
    return;
  }
  if (request.kind !== "update") {
    throw new AgentmaticError(
      "Unsupported",
      `A LangGraph.js graph does not support state updates of kind "${request.kind}". Use "update" or "copy".`,
    );
  }
  await thread.sync();
  const plain = { ...request, checkpointId: run.claim.record.spec.fromCheckpointId, ns: settings.checkpointNs };
  await applyUpdate(run, graph, thread, { ...((await readClientUpdate(run)) ?? plain), configurable });
}

/** Copies the whole history, from which LangGraph rebuilds its `DeltaChannel`s. */
async function copyCompanion(
  { saver, scope, claim }: RuntimeContext,
  thread: CompanionThreadSync,
  sourceId: string,
): Promise<void> {
  const { threadId, ports } = scope;
  if (claim.record.state.base) {
    throw new AgentmaticError("FailedPrecondition", `Cannot fork into thread ${threadId}: it already has checkpoints.`);
  }
  const runId = claimRunPrefix(`${thread.invoke.label}~copy`, threadId);
  if ((await saver.getRun(runId))?.state.status === "succeeded") return;
  await copyThread(saver, toStoredThreadId(sourceId), { threadId: toStoredThreadId(threadId), runId, ports });
}

async function applyUpdate(
  { saver, scope: { threadId } }: RuntimeContext,
  graph: CompiledLangGraph,
  thread: CompanionThreadSync,
  { values, asNode, goto, checkpointId, ns = "", configurable }: HostedUpdate,
): Promise<void> {
  const { invoke } = thread;
  const read = (id?: string) => saver.get(toStoredThreadId(threadId), encodeNamespace(ns), id);
  const latest = (await read())?.checkpoint;
  if (belongsToInvocation(latest?.runId, invoke.label, threadId)) return;
  // LangGraph would treat an unknown checkpoint as an empty thread.
  if (checkpointId !== undefined && !(await read(checkpointId))) {
    throw new AgentmaticError(
      "NotFound",
      `thread ${threadId}: checkpoint ${checkpointId} was not found; it may have been pruned`,
    );
  }
  const isFork = checkpointId !== undefined && checkpointId !== latest?.checkpointId;
  const stopped = ns === "" && values ? await thread.readStoppedWrites(checkpointId) : [];
  await using writer = new AgentmaticSaver(saver, { invoke: { ...invoke, isFork } });
  const put = async (...given: PutArguments) => {
    const [config, , metadata] = given;
    if (!needsDeltaValues(config, metadata)) return await writer.put(...given);
    return await writer.put(...(await addDeltaValues(graph, new AgentmaticSaver(saver, { invoke }), given)));
  };
  const checkpointer = overrideMethods(writer, { put });
  const location = { checkpoint_ns: ns, ...(checkpointId === undefined ? {} : { checkpoint_id: checkpointId }) };
  try {
    await copyGraph(graph, { checkpointer }).updateState(
      { configurable: { ...configurable, ...location } },
      await withGoto(prependStoppedMessages(graph, values, stopped), goto),
      asNode,
    );
  } catch (cause) {
    if (AgentmaticError.is(cause)) throw cause;
    throw new AgentmaticError(
      "InvalidArgument",
      `Cannot update thread ${threadId}: ${AgentmaticError.from(cause).message}`,
      { cause },
    );
  }
}

async function withGoto(update: unknown, targets: HostedUpdate["goto"]): Promise<unknown> {
  if (!targets?.length) return update;
  const { Command, Send } = await importLangGraph();
  const goto = targets.map((target) =>
    isObject(target) ? new Send(String(target.node), target.args) : String(target),
  );
  return new Command({ goto, ...(isObject(update) && { update }) });
}
