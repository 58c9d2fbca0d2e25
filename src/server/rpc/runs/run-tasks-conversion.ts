/** Converts pages of tasks. Inputs and results travel as JSON text, which keeps the order of their keys. */

import { create } from "@bufbuild/protobuf";
import type {
  RunTaskView,
  RunWaitView,
  TaskAttemptView,
  TaskStatus,
  TasksPage,
} from "../../../run/api/run-tasks-api.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";
import { callSelectorFromWire } from "./retry-conversion.ts";
import { answerFromWire, answerToWire } from "./run-conversion.ts";

export function tasksToWire(page: TasksPage): wire.ListTasksResponse {
  const { input, tasks, running, waits = [], discardedSubgraphs = [], next = "" } = page;
  return create(wire.ListTasksResponseSchema, {
    inputJson: toJsonText(input),
    tasks: tasks.map(taskToWire),
    running: running.map(taskToWire),
    waits: waits.map(({ result, answer, ...wait }) => ({
      ...wait,
      answer: answer && answerToWire(answer),
      resultJson: toJsonText(result),
    })),
    discardedSubgraphs: [...discardedSubgraphs],
    next,
  });
}

export function tasksFromWire(page: wire.ListTasksResponse): TasksPage {
  const { inputJson, tasks, running, waits, discardedSubgraphs, next } = page;
  return {
    ...(inputJson && { input: JSON.parse(inputJson) }),
    tasks: tasks.map(taskFromWire),
    running: running.map(taskFromWire),
    ...(waits.length > 0 && { waits: waits.map(waitFromWire) }),
    ...(discardedSubgraphs.length > 0 && { discardedSubgraphs }),
    ...(next && { next }),
  };
}

export function taskFromWire({
  $typeName: _name,
  $unknown: _unknown,
  resultJson,
  history,
  from,
  ...task
}: wire.RunTask): RunTaskView {
  return {
    ...task,
    status: task.status as TaskStatus,
    ...(resultJson && { result: JSON.parse(resultJson) }),
    ...(from && { from: callSelectorFromWire(from) }),
    ...(history.length > 0 && { history: history.map(attemptFromWire) }),
  };
}

function attemptFromWire({ $typeName: _name, $unknown: _unknown, ...attempt }: wire.TaskAttempt): TaskAttemptView {
  return attempt as TaskAttemptView;
}

function waitFromWire({
  $typeName: _name,
  $unknown: _unknown,
  resultJson,
  answer,
  ...wait
}: wire.TimelineWait): RunWaitView {
  return {
    ...(wait as RunWaitView),
    ...(answer && { answer: answerFromWire(answer) }),
    ...(resultJson && { result: JSON.parse(resultJson) }),
  };
}

function taskToWire({ result, history = [], ...task }: RunTaskView): wire.RunTask {
  return create(wire.RunTaskSchema, { ...task, history: [...history], resultJson: toJsonText(result) });
}

function toJsonText(value: unknown): string | undefined {
  return value === undefined ? undefined : JSON.stringify(value);
}
