/** Applies the table in `run/request/run-options.ts` to a resume, and to a run that takes over from another. */

import { ownerOf } from "../../../run/owner.ts";
import type { SpecFields } from "../../../run/request/build-run-spec.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import {
  type Continuation,
  pickInherited,
  pickRunOptions,
  type RunOptions,
  runOptions,
  runSettings,
} from "../../../run/request/run-options.ts";
import { type ResumeSettings, type RunSettings, readSettings } from "../../../run/request/run-settings.ts";
import type { LineValues } from "../../../run/run-places.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import { decodeValue, encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { inheritContext, omitIdentity, omitStepLimit } from "./inherit-context.ts";

type Options = RunOptions &
  Pick<SpecFields, "context" | "settings" | "streams" | "cleanup" | "app" | "originPreview" | "parent">;

/** Returns the options with which the work of `previous` continues. Those in `own` win, except for the owner. */
export function inheritOptions(previous: RunSpec, how: Continuation, own: Options = {}): Options {
  const inherited = pickInherited(runOptions, optionsOf(previous), how);
  const settings = how === "retry" ? previous.settings : inheritSettings(previous, how, own);
  const metadata = how === "retry" ? inherited.metadata : inheritMetadata(inherited.metadata, own.metadata);
  return {
    ...inherited,
    ...pickRunOptions(own),
    ...(previous.streams && { streams: previous.streams }),
    ...(previous.parent && { parent: previous.parent }),
    ...(previous.cleanup && { cleanup: true }),
    ...(previous.app !== undefined && { app: previous.app }),
    ...(previous.originPreview !== undefined && { originPreview: previous.originPreview }),
    ...(metadata && { metadata }),
    ...(settings && { settings }),
    context: { correlationId: own.context?.correlationId || previous.correlationId, ...ownerOf(previous) },
  };
}

function optionsOf({ maxSteps, metadata, ...spec }: RunSpec): RunOptions {
  return {
    ...spec,
    ...(maxSteps > 0 && { maxSteps }),
    ...(metadata !== undefined && { metadata: JSON.parse(metadata) as JsonObject }),
  };
}

function inheritSettings(previous: RunSpec, how: Continuation, own: Options): Uint8Array | undefined {
  const stored: RunSettings & LineValues = decodeSettings(previous);
  const inherited = pickInherited<RunSettings>(runSettings, stored, how);
  // A run that another entry point submitted has no LangGraph identity to keep, and must not gain the approver's.
  const isOtherUser = previous.user !== undefined && previous.user !== (own.context?.user ?? previous.user);
  const given = isOtherUser ? withoutIdentity(decodeSettings(own)) : decodeSettings(own);
  const context = inheritContext(how === "answer" ? inherited.context : omitStepLimit(inherited.context), given);
  const set = Object.entries(given).filter(([name, value]) => value !== undefined && name !== "contextOverrides");
  const { lineValues } = stored;
  const settings = {
    ...inherited,
    ...Object.fromEntries(set),
    ...(context && { context }),
    ...(lineValues && { lineValues }),
  };
  return Object.keys(settings).length > 0 ? encodeValue(settings, "settings") : undefined;
}

function withoutIdentity({ context, contextOverrides, ...settings }: ResumeSettings): ResumeSettings {
  return {
    ...settings,
    ...(context && { context: omitIdentity(context) }),
    ...(contextOverrides && { contextOverrides: omitIdentity(contextOverrides) }),
  };
}

export function decodeSettings({ settings }: Pick<Options, "settings">): RunSettings {
  return settings ? readSettings(decodeValue(settings)) : {};
}

/** The LangGraph API describes each request under a reserved key, so its runs always have metadata of their own. */
export function inheritMetadata(
  inherited: JsonObject | undefined,
  own: JsonObject | undefined,
): JsonObject | undefined {
  if (!inherited || (own && !own.__langgraph__)) return own;
  const { __langgraph__: details, ...labels } = inherited;
  const assistantId = (details as JsonObject | undefined)?.assistantId;
  return { ...labels, ...(assistantId !== undefined && { __langgraph__: { assistantId } }), ...own };
}
