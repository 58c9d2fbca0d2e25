/** A resume that continues no run gets a record of its own, such as a fork at an earlier checkpoint. This decides what that inherits. */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { isHaltedRun } from "../../run/errors/halting-refusals.ts";
import { buildRunSpec, type SpecFields } from "../../run/request/build-run-spec.ts";
import { placesOf } from "../../run/run-places.ts";
import { isEnding, type Place, type RunRecord, type RunSpec } from "../../run/run-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { inheritOptions } from "../waits/resumes/inherit-options.ts";
import { actsForOwner, mayContinue, readResume } from "../waits/resumes/read-resume.ts";
import { readCurrentRun } from "../waits/thread-runs/read-current-run.ts";
import { readWriter } from "../waits/thread-runs/read-writer.ts";

/**
 * Returns the spec with its inherited options and places. Call it after the residency check, because it reads the thread.
 *
 * @param request The fields that `spec` was built from, which show what the caller set.
 */
export async function linkFork(saver: Saver, spec: RunSpec, request: SpecFields, ports: Ports): Promise<RunSpec> {
  const { runId, threadId, fromCheckpointId, inputHash, createdAtMs, residency, trace } = spec;
  const resume = readResume(spec);
  const current = await readCurrentRun(saver, threadId);
  if (!current || !mayContinue(current.spec, spec, resume)) return spec;
  const isFork = fromCheckpointId !== undefined && fromCheckpointId !== (await saver.head(threadId))?.checkpointId;
  if (!isFork && current.state.status === "succeeded") return spec;
  const places = placesForFork(current);
  const source = isFork ? resume.answer && (await readRunAtFork(saver, spec)) : current.spec;
  if (!source) return { ...spec, ...(places && { places }) };
  const { webhook: _reported, parent: _parent, ...previous } = source;
  const inherited = inheritOptions(previous, isFork ? "continue" : "answer", request);
  const linked = buildRunSpec({ ...request, ...inherited, runId }, ports);
  const kept = { ...(places && { places }), ...(residency && { residency }), ...(trace && { trace }) };
  return { ...linked, inputHash, createdAtMs, ...kept };
}

/**
 * A fork of a keyed run must wait for the key. A fork of an unfinished run is refused, because while it waited it would occupy the
 * thread that the key's holder needs.
 */
function placesForFork(previous: RunRecord): readonly Place[] | undefined {
  const [place] = placesOf(previous);
  if (!place?.isKey) return undefined;
  if (!isEnding(previous.state.status) || isHaltedRun(previous)) {
    const text = `Run ${previous.spec.runId} still holds its key, so a fork of it cannot start. Cancel the run or let it end, and then fork it.`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "has-key" } });
  }
  const { line, name, limit, position } = place;
  return [{ line, name, limit, position, isKey: true }];
}

/** An answer at an earlier checkpoint gets the options of the run that paused there. */
async function readRunAtFork(saver: Saver, spec: RunSpec): Promise<RunSpec | undefined> {
  const stored = await saver.get(spec.threadId, "", spec.fromCheckpointId);
  const paused = stored && (await readWriter(saver, spec.threadId, stored.checkpoint.runId, { omitInput: true }))?.spec;
  return paused?.threadId === spec.threadId && actsForOwner(paused, spec) ? paused : undefined;
}
