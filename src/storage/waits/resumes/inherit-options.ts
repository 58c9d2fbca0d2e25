/** Applies the table in `run/request/run-options.ts` to a run that continues another. */

import { ownerOf } from "../../../run/owner.ts";
import type { SpecFields } from "../../../run/request/build-run-spec.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import {
  pickInherited,
  pickRunOptions,
  type RunOptions,
  runOptions,
  runSettings,
} from "../../../run/request/run-options.ts";
import { type ResumeSettings, type RunSettings, readSettings } from "../../../run/request/run-settings.ts";
import type { ChainLink, LinkKind, RunSpec } from "../../../run/run-record.ts";
import { decodeValue, encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { inheritContext, omitIdentity, omitStepLimit } from "./inherit-context.ts";

type Options = RunOptions &
  Pick<SpecFields, "context" | "settings" | "streams" | "cleanup" | "app" | "originPreview" | "parent">;

/** Returns the options of the run that continues `previous`. Those in `own` win, except for the owner. */
export function inheritOptions(
  previous: RunSpec,
  link: LinkKind,
  own: Options = {},
): Options & { readonly chain: ChainLink } {
  const inherited = pickInherited(runOptions, optionsOf(previous), link);
  const isAutomatic = link === "wake" || link === "retry";
  const settings = isAutomatic ? previous.settings : inheritSettings(previous, link, own);
  const metadata = isAutomatic ? inherited.metadata : inheritMetadata(inherited.metadata, own.metadata);
  const { startedAtMs = previous.createdAtMs, answer } = previous.chain ?? {};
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
    chain: { id: previous.runId, startedAtMs, after: previous.runId, link, ...(answer && { answer }) },
  };
}

function optionsOf({ maxSteps, metadata, ...spec }: RunSpec): RunOptions {
  return {
    ...spec,
    ...(maxSteps > 0 && { maxSteps }),
    ...(metadata !== undefined && { metadata: JSON.parse(metadata) as JsonObject }),
  };
}

function inheritSettings(previous: RunSpec, link: LinkKind, own: Options): Uint8Array | undefined {
  const inherited = pickInherited(runSettings, decodeSettings(previous), link);
  // A run that another entry point submitted has no LangGraph identity to keep, and must not gain the approver's.
  const isOtherUser = previous.user !== undefined && previous.user !== (own.context?.user ?? previous.user);
  const given = isOtherUser ? withoutIdentity(decodeSettings(own)) : decodeSettings(own);
  const context = inheritContext(link === "answer" ? inherited.context : omitStepLimit(inherited.context), given);
  const set = Object.entries(given).filter(([name, value]) => value !== undefined && name !== "contextOverrides");
  const settings = { ...inherited, ...Object.fromEntries(set), ...(context && { context }) };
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
function inheritMetadata(inherited: JsonObject | undefined, own: JsonObject | undefined): JsonObject | undefined {
  if (!inherited || (own && !own.__langgraph__)) return own;
  const { __langgraph__: details, ...labels } = inherited;
  const assistantId = (details as JsonObject | undefined)?.assistantId;
  return { ...labels, ...(assistantId !== undefined && { __langgraph__: { assistantId } }), ...own };
}
