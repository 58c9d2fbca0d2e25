/** Follows a run for `runs watch` and `--wait`, until it ends or needs an answer. */

import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import type { Command } from "commander";
import { AgentmaticError } from "../../../src/errors.ts";
import type { JoinFrame, RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { isEnding, type RunStatus } from "../../../src/run/run-record.ts";
import { joinLines, type Output } from "../output.ts";
import { formatFrame, formatQuestions } from "./format/format-run.ts";
import { withRunsClient } from "./server-connection.ts";
import { storeFlagOf } from "./store-connection.ts";

/** The events that are printed. With `--wait`, the server buffers them until the command has joined the run. */
export const followedEvents = ["updates", "custom"] as const;

/** Exit codes for a followed run that did not succeed. */
const exitCodes: Partial<Record<RunStatus, number>> = { failed: 3, cancelled: 3, dead: 3, interrupted: 4 };
/** Reconnection limits for an unreachable coordinator. */
const maxAttempts = 60;
const retryDelayMs = 500;
const storePollMs = 250;

/** Opens a new connection, because an app can adopt a run that this command has stored only after the command's coordinator closes. */
export function followRun(command: Command, { runId, after }: Pick<RunView, "runId" | "after">): Promise<void> {
  return withRunsClient(command, (client, output) =>
    storeFlagOf(command) ? pollStore(client, output, runId) : streamEvents(client, output, runId, after),
  );
}

/** Prints the run's events. After a lost connection, the stream resumes from the last printed event. */
async function streamEvents(client: RunsApi, output: Output, runId: string, start: string | undefined): Promise<void> {
  let after = start;
  for (let attempts = 1; ; attempts++) {
    try {
      for await (const frame of client.join(runId, {
        events: followedEvents,
        ...(after === undefined ? {} : { after }),
      })) {
        attempts = 1;
        if (frame.type === "event" && frame.id !== "") after = frame.id;
        printFrame(output, frame);
      }
      return;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Unavailable") || attempts >= maxAttempts) throw thrown;
      await sleep(retryDelayMs);
    }
  }
}

/** Polls the run's status, because joining an unfinished run could make this command adopt it, and the command has no worker. */
async function pollStore(client: RunsApi, output: Output, runId: string): Promise<void> {
  for (let shown = ""; ; await sleep(storePollMs)) {
    const { status, waiting } = await client.get(runId);
    if (isEnding(status) || waiting?.reason === "answer" || waiting?.reason === "deadline") break;
    const text = waiting ? `${status}: ${waiting.message}` : status;
    if (text !== shown) output.note(joinLines([text]));
    shown = text;
  }
  printFrame(output, { type: "end", ...(await client.wait(runId)) });
}

function printFrame(output: Output, frame: JoinFrame): void {
  const isTerminal = process.stdout.isTTY === true;
  output.print(frame, () => formatFrame(frame, { isTerminal }));
  if (frame.type !== "end") return;
  // In a log, the state has pushed the question out of sight.
  if (!isTerminal && frame.output !== null) output.note(formatQuestions(frame));
  process.exitCode = exitCodes[frame.run.status] ?? 0;
}
