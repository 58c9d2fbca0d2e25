/**
 * Gives a graph factory the config of the thread's runs, so that it builds the same graph for a state update or a
 * copy.
 */

import { parseStateUpdate } from "../../../../src/engine/records/requests/state-update-request.ts";
import type { RuntimeContext } from "../../../../src/engine/scope/runtime-context.ts";
import { identityKeyPrefix } from "../../../../src/run/api/reject-identity-keys.ts";
import { isWriter } from "../../../../src/run/former-records.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import type { RunSpec } from "../../../../src/run/run-record.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { decodeSettings } from "../../../../src/storage/waits/resumes/inherit-options.ts";
import { currentRunOf, readThreadRuns } from "../../../../src/storage/waits/thread-runs/read-current-run.ts";
import { type InvocationConfig, omitReservedKeys, readHostedSettings } from "../request/decode-run-settings.ts";
import { readClientUpdate } from "./update-hosted-state.ts";

type Fields = Readonly<Record<string, unknown>>;

/** How many copies of copies are followed to the thread that had runs. */
const maxCopyDepth = 10;

/**
 * Merges an earlier run's config into the update's. The user and run ID are always the update's own. Its other keys
 * also take precedence, unless they only come from an assistant's defaults.
 */
export async function inheritThreadConfig(
  run: RuntimeContext,
  own: InvocationConfig,
  hasDefaultConfig = false,
): Promise<InvocationConfig> {
  const { spec } = run.claim.record;
  const checkpointId = (await readClientUpdate(run))?.checkpointId ?? spec.fromCheckpointId;
  const source = readCopySource(spec) ?? { threadId: spec.threadId, checkpointId };
  const previous = await findGraphRun(run.saver, source, spec);
  if (previous?.graph.name !== spec.graph.name) return own;
  const { config } = await readHostedSettings(decodeSettings(previous));
  const merge = (inherited: unknown, given: unknown): Fields => {
    const [kept, stated] = [omitRunKeys(inherited), isObject(given) ? given : {}];
    return hasDefaultConfig ? { ...stated, ...kept } : { ...kept, ...stated };
  };
  return {
    ...own,
    ...(isObject(config.context) && { context: merge(config.context, own.context) }),
    ...(isObject(config.metadata) && { metadata: merge(config.metadata, own.metadata) }),
    configurable: merge(omitReservedKeys(config.configurable), own.configurable),
  };
}

interface Location {
  readonly threadId: string;
  readonly checkpointId?: string | undefined;
}

/**
 * Returns the run that wrote the checkpoint, or else the thread's last run before `update`. For a copied thread, the
 * search continues in the source thread.
 */
async function findGraphRun(
  saver: Saver,
  { threadId, checkpointId }: Location,
  update: RunSpec,
  depth = 0,
): Promise<RunSpec | undefined> {
  const runs = await readThreadRuns(saver, threadId);
  const ticket = runs.find(({ spec }) => spec.runId === update.runId)?.ticket;
  // Tickets order only the runs of one thread.
  const earlier = runs.filter((run) =>
    ticket === undefined ? run.spec.createdAtMs <= update.createdAtMs : run.ticket < ticket,
  );
  const graphRuns = earlier.filter(({ spec }) => spec.kind !== "update");
  const writerId = checkpointId && (await saver.get(threadId, "", checkpointId))?.checkpoint.runId;
  const found = graphRuns.find((run) => isWriter(run, writerId)) ?? currentRunOf(graphRuns);
  if (found || depth === maxCopyDepth) return found?.spec;
  for (const { spec, state } of earlier) {
    const source = state.status === "succeeded" && readCopySource(spec);
    if (source) return await findGraphRun(saver, source, spec, depth + 1);
  }
  return undefined;
}

function readCopySource({ kind, input }: RunSpec): Location | undefined {
  const request = kind === "update" ? parseStateUpdate(decodeValue(input)) : undefined;
  return request?.kind === "copy" ? request : undefined;
}

function omitRunKeys(fields: unknown): Fields {
  const isInherited = (key: string) =>
    !key.startsWith(identityKeyPrefix) && key !== "run_id" && key !== "checkpoint_map";
  return Object.fromEntries(Object.entries(isObject(fields) ? fields : {}).filter(([key]) => isInherited(key)));
}
