/** Stores a cancelled run's text in place of a worker that died before it could. */

import type { Ids } from "../../../ports.ts";
import { isMessageChunk } from "../../../run/events/message-chunk-type.ts";
import { unpackTokens } from "../../../run/events/packed-model-tokens.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { langgraphDetails } from "../../../run/store/langgraph-thread-ids.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { decodeChannelValues } from "../../../storage/checkpoint/format/decode-channel-values.ts";
import { pendingInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { buildStoppedWrite, readStoppedMessages } from "../../../storage/checkpoint/format/stopped-messages.ts";
import { StreamedText, toStoppedMessage } from "../../../storage/checkpoint/format/streamed-text.ts";
import {
  HostedTextRecorder,
  toHostedStoppedMessage,
} from "../../../storage/checkpoint/langgraph/hosted-text-recorder.ts";
import type { Saver, StoredCheckpoint, TaskWrites } from "../../../storage/checkpoint/saver.ts";
import { decodeSettings } from "../../../storage/waits/resumes/inherit-options.ts";
import { readCatalogEntry } from "../../../storage/waits/thread-runs/needs-cleanup.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";

/** Claims the thread for the lost attempt, which fences out its worker. Returns the record after that claim. */
export async function saveStoppedText(
  saver: Saver,
  ids: Ids,
  tracked: TrackedRun,
  record: RunRecord,
): Promise<RunRecord> {
  const { runId, threadId } = record.spec;
  const { status, owner, attempt } = record.state;
  if (status !== "running" || owner === null) return record;
  // Neither unreadable state nor text that the store refuses may keep the run from ending.
  const write = await buildWrite(saver, tracked, record).catch((thrown: unknown) => {
    if (!isUnreadable(thrown)) throw thrown;
  });
  if (!write) return record;
  const claim = await saver.claim({ threadId, runId, attempt, owner, nonce: ids.next(), omitMail: true });
  if (claim.head.checkpointId !== write.checkpointId) return claim.record;
  const [result] = await saver.putWrites([{ fence: claim.fence, writes: [write] }]);
  if (!result!.ok && result!.error.retryable) throw result!.error;
  return claim.record;
}

async function buildWrite(saver: Saver, tracked: TrackedRun, record: RunRecord): Promise<TaskWrites | undefined> {
  const { runId, threadId } = record.spec;
  const received = tracked.events.uncommitted?.events.filter(({ attempt }) => attempt === record.state.attempt) ?? [];
  // A coordinator that has adopted the run has none of its text. A chat still shows that its answer was stopped.
  const marksStop = (tracked.settings.keepStoppedText ?? "none") !== "none" && decodeSettings(record.spec).chat;
  const stored = (received.length > 0 || marksStop) && (await saver.get(threadId, ""));
  if (!stored) return undefined;
  const { checkpointId, seq } = stored.checkpoint;
  const values = decodeChannelValues(stored.checkpoint);
  const isHosted = Object.hasOwn(values, langgraphDetails);
  if (!isHosted && !(await readCatalogEntry(saver, record))?.messages) return undefined;
  const events = received.filter(({ stamp }) => stamp!.afterSeq >= seq);
  const drafts = collectText(events, isHosted, tracked.settings.keepStoppedText === "all").draftsAfter(values.messages);
  if (drafts.length > 0)
    return buildStoppedWrite(checkpointId, runId, drafts.map(isHosted ? toHostedStoppedMessage : toStoppedMessage));
  if (!marksStop || !isAnswering(record, stored) || !acceptsAnswer(values.messages)) return undefined;
  const marker = { id: `${checkpointId}/stopped`, role: "assistant", content: [], stopped: true };
  return buildStoppedWrite(checkpointId, runId, [marker]);
}

/** A run that continues an answer first withdraws the stopped text. */
function isAnswering({ spec }: RunRecord, stored: StoredCheckpoint): boolean {
  const { next, sends } = decodeBody(stored.checkpoint);
  if (sends.length > 0 || readStoppedMessages(stored.writes).length > 0) return false;
  if (stored.checkpoint.runId === spec.runId) return true;
  return spec.kind === "resume" && next.length > 0 && pendingInterrupts(stored).length === 0;
}

/** A message must not come between tool calls and their results. */
function acceptsAnswer(messages: unknown): boolean {
  if (!Array.isArray(messages) || !messages.at(-1)?.role) return false;
  const start = messages.findLastIndex((message) => message?.role !== "tool");
  const parts = messages
    .slice(start)
    .flatMap((message) => message?.content ?? [])
    .filter(isObject);
  const answered = new Set(parts.filter(({ type }) => type === "tool-result").map(({ toolCallId }) => toolCallId));
  return parts.every((part) => part.type !== "tool-call" || part.providerExecuted || answered.has(part.toolCallId));
}

function collectText(events: readonly RunEvent[], isHosted: boolean, includesSubgraphs: boolean): StreamedText {
  const text = new StreamedText();
  const hosted = new HostedTextRecorder(text, includesSubgraphs);
  for (const { kind, ns, taskId, data } of events.flatMap((event) => unpackTokens(event))) {
    const value = decodeValue(data);
    if (isHosted && isObject(value) && Array.isArray(value.langgraph))
      hosted.record(value.langgraph[1], value.langgraph[2]);
    if (kind !== "messages" || !Array.isArray(value)) continue;
    if (isHosted) hosted.record(kind, value);
    // Other values are not retracted when their node is retried.
    else if (isMessageChunk(value[0]) && (ns === "" || includesSubgraphs)) text.applyChunk(value[0], taskId, 1);
  }
  return text;
}
