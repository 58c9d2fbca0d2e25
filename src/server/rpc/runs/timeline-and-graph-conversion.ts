/** Converts timelines and graph descriptions, whose messages have the same fields as the API's types. */
import type { Message, MessageInitShape } from "@bufbuild/protobuf";
import type { GraphDescription, Timeline, TimelineSpan } from "../../../run/api/timeline-and-graph-api.ts";
import { cursorsPerRecord } from "../../../run/api/timeline-and-graph-api.ts";
import { statusFromWire, statusToWire } from "../conversion/enums.ts";
import type * as wire from "../gen/agentmatic/v1/service_pb.ts";
import { answerFromWire, answerToWire, pastAttemptFromWire, pastAttemptToWire } from "./run-conversion.ts";
import { taskFromWire } from "./run-tasks-conversion.ts";

type DeepMutable<T> = { -readonly [Key in keyof T]: DeepMutable<T[Key]> };

/** Protobuf's types ask for mutable arrays, although it only reads them. */
export function asMessageInit<T extends Partial<Timeline> | GraphDescription>(value: T): DeepMutable<T> {
  return value as DeepMutable<T>;
}

export function timelineToWire({
  segments,
  cursor,
  ...timeline
}: Timeline): MessageInitShape<typeof wire.GetTimelineResponseSchema> {
  return {
    ...asMessageInit(timeline),
    cursor: cursor % cursorsPerRecord,
    segmentCursor: Math.floor(cursor / cursorsPerRecord),
    segments: segments.map(({ status, history, answer, ...segment }) => ({
      ...segment,
      status: statusToWire(status),
      history: history.map(pastAttemptToWire),
      answer: answer && answerToWire(answer),
    })),
  };
}

export function timelineFromWire({
  segments,
  segmentCursor,
  isPartial,
  steps,
  tasks,
  cursor,
  progress,
  residency,
  endedAtMs,
}: wire.GetTimelineResponse): Timeline {
  return {
    segments: segments.map(({ status, history, answer, ...segment }) => ({
      ...fieldsOf(segment),
      status: statusFromWire("segments.status", status),
      history: history.map(pastAttemptFromWire),
      answer: answer && answerFromWire(answer),
    })),
    ...(isPartial && { isPartial }),
    cursor: segmentCursor * cursorsPerRecord + cursor,
    endedAtMs,
    ...(tasks.length > 0 && { tasks: tasks.map(taskFromWire) }),
    progress: progress as Timeline["progress"],
    residency: residency && { ...fieldsOf(residency), entries: residency.entries.map(fieldsOf) },
    steps: steps.map((step) => ({
      ...fieldsOf(step),
      attempt: step.attempt && fieldsOf(step.attempt),
      spans: step.spans.map(fieldsOf) as TimelineSpan[],
    })),
  };
}

export function graphDescriptionFromWire({ subgraphs, ...graph }: wire.GraphDescription): GraphDescription {
  const nested = subgraphs.map(({ path, edges }) => ({ path, edges: edges.map(fieldsOf) }));
  return { ...fieldsOf(graph), edges: graph.edges.map(fieldsOf), ...(nested.length > 0 && { subgraphs: nested }) };
}

export function fieldsOf<T extends Message>({
  $typeName: _name,
  $unknown: _unknown,
  ...fields
}: T): Omit<T, keyof Message> {
  return fields;
}
