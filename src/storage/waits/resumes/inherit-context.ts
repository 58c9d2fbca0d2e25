/**
 * Decides the `context` of a resume. A hosted LangGraph.js graph's config travels in the context too: as plain JSON under
 * `__langgraph__`, or serialized by `fromLangGraph` under `langgraph`. A run may pause in one form and resume in the other.
 */

import { identityKeyPrefix } from "../../../run/api/reject-identity-keys.ts";
import { callOptionsKey } from "../../../run/call-options.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { ResumeSettings } from "../../../run/request/run-settings.ts";
import { stringifyTagged } from "../../checkpoint/codec/state-codec.ts";

type Fields = Readonly<Record<string, unknown>>;

/** What a hosted graph's nodes can read of their config. `labels` holds the tags and the run's name. */
type HostedConfig = Readonly<Record<"context" | "configurable" | "metadata" | "labels", Fields>>;

export function inheritContext(paused: Fields | undefined, own: ResumeSettings): Fields | undefined {
  const { context, contextOverrides } = own;
  if (!paused) return context;
  if (isHosted(paused) || isHosted(context)) return inheritHostedConfig(paused, context, contextOverrides);
  if (!context) return paused;
  // A new context does not change the call that has paused.
  const losesOptions = "options" in paused && !isEncodedAlike(paused.options, context.options);
  const kept = paused[callOptionsKey] ?? (losesOptions ? { ofChat: paused.options } : undefined);
  const callOptions = kept !== undefined && { [callOptionsKey]: kept };
  return keepIdentity(paused, {
    ...context,
    ...(contextOverrides && { ...paused, ...contextOverrides }),
    ...callOptions,
  });
}

function isEncodedAlike(first: unknown, second: unknown): boolean {
  return stringifyTagged([first], "context") === stringifyTagged([second], "context");
}

/** A hosted graph's `recursionLimit` is its `maxSteps`, which a resume after a failure does not inherit. */
export function omitStepLimit(context: Fields | undefined): Fields | undefined {
  const client = context && clientOf(context);
  return client ? { ...context, langgraph: { ...client, recursionLimit: undefined } } : context;
}

/** Removes the authenticated user that the LangGraph API has added to a request's context. */
export function omitIdentity(context: Fields): Fields {
  const omit = (fields: Fields) =>
    Object.fromEntries(Object.entries(fields).filter(([key]) => !key.startsWith(identityKeyPrefix)));
  const hosted = fieldsOf(context.__langgraph__);
  if (!isObject(hosted.configurable)) return omit(context);
  return { ...omit(context), __langgraph__: { ...hosted, configurable: omit(hosted.configurable) } };
}

/** As in LangGraph, the config is merged key by key. Stream modes and breakpoints belong to one call. */
function inheritHostedConfig(paused: Fields, own: Fields | undefined, overrides: Fields = own ?? {}): Fields {
  const [defaults, inherited, stated] = [
    readConfig(own ?? {}),
    omitCallKeys(readConfig(paused)),
    readConfig(overrides),
  ];
  const merge = (part: keyof HostedConfig) =>
    keepIdentity(inherited[part], { ...defaults[part], ...inherited[part], ...stated[part] });
  const [context, configurable] = [merge("context"), merge("configurable")];
  const options = { ...merge("labels"), metadata: merge("metadata") };
  const client = own ? clientOf(own) : clientOf(paused) && { modes: [], hasNativeEvents: true };
  if (!client) return { ...context, __langgraph__: { ...fieldsOf(own?.__langgraph__), ...options, configurable } };
  const langgraph = {
    ...client,
    recursionLimit: fieldsOf(client).recursionLimit ?? clientOf(paused)?.recursionLimit,
    ...(Object.keys(context).length > 0 && { context: serialize(context) }),
    configurable: serialize(configurable),
    options: serialize({ ...parse(fieldsOf(client).options), ...options }),
  };
  return { langgraph };
}

/** An approver does not become the run's user. The same user's newer credentials replace the older ones. */
function keepIdentity(paused: Fields, merged: Fields): Fields {
  if (paused.langgraph_auth_user_id === merged.langgraph_auth_user_id) return merged;
  const identity = Object.entries(paused).filter(([key]) => key.startsWith(identityKeyPrefix));
  return { ...merged, ...Object.fromEntries(identity) };
}

export function isHosted(context: Fields = {}): boolean {
  return context.__langgraph__ !== undefined || clientOf(context) !== undefined;
}

function clientOf({ langgraph, __langgraph__: plain }: Fields): Fields | undefined {
  return plain === undefined && isObject(langgraph) && Array.isArray(langgraph.modes) ? langgraph : undefined;
}

function readConfig(stored: Fields): HostedConfig {
  const client = clientOf(stored);
  const { __langgraph__: plain, ...context } = stored;
  const { metadata, tags, runName, configurable = context } = client ? parse(client.options) : fieldsOf(plain);
  return {
    context: client ? parse(client.context) : context,
    configurable: client ? parse(client.configurable) : fieldsOf(configurable),
    metadata: fieldsOf(metadata),
    labels: { ...(Array.isArray(tags) && { tags }), ...(typeof runName === "string" && { runName }) },
  };
}

function omitCallKeys(config: HostedConfig): HostedConfig {
  const omit = ({ run_id: _run, checkpoint_map: _start, ...fields }: Fields) => fields;
  return { ...config, configurable: omit(config.configurable), metadata: omit(config.metadata) };
}

/** LangGraph's serializer writes `undefined` as an object of this form. */
function fieldsOf(value: unknown): Fields {
  return isObject(value) && !(value.lc === 2 && value.type === "undefined") ? value : {};
}

function parse(wire: unknown): Fields {
  return Array.isArray(wire) && wire[0] === "json" ? fieldsOf(JSON.parse(wire[1])) : {};
}

function serialize(fields: Fields): readonly [type: string, text: string] {
  return ["json", JSON.stringify(fields)];
}
