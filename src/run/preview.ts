/** Recognizes a preview deployment. It runs unreleased code, often on production's store or on a copy of it. */

import { AgentmaticError } from "../errors.ts";
import type { Logger } from "../ports.ts";
import {
  findNetlifyContext,
  isVariableHidden,
  readEnvironmentVariable as read,
} from "../util/optional-runtime-apis.ts";
import { hashJson } from "./request/metadata.ts";

export interface Preview {
  /** The name stored on the preview's runs. It is usually the branch, which is the same in all its processes and after a push. */
  readonly name: string;
  /** The variable that shows that this is a preview. */
  readonly recognizedBy: string;
}

const override = "If it is not a preview, or has a store of its own, set AGENTMATIC_BACKGROUND=true";
const netlifyPreviewContext = /^(deploy-preview|branch-deploy)$/;
/** The variables by which platforms mark a preview. Each comes with a pattern for its value, and the variables that may name the preview. */
const platformMarks: readonly (readonly [variable: string, pattern: RegExp, ...nameVariables: string[]])[] = [
  ["VERCEL_ENV", /^preview$/, "VERCEL_GIT_COMMIT_REF", "VERCEL_URL"],
  ["IS_PULL_REQUEST", /^true$/, "RENDER_GIT_BRANCH", "RENDER_SERVICE_ID"],
  // A review app that was created by hand has no pull request number.
  ["HEROKU_BRANCH", /./],
  ["HEROKU_PR_NUMBER", /./],
  // Railway marks the environment of a pull request only by its name, such as `shop-pr-7` or `pr-1a2b3c-7`.
  ["RAILWAY_ENVIRONMENT_NAME", /(^|-)pr-([\da-f]+-)?\d+$/],
  ["DENO_TIMELINE", /^(git-branch|preview)\//],
  ["CONTEXT", netlifyPreviewContext, "BRANCH"],
];
const loggedNames: Set<string> = new Set();

/** Returns undefined in any other process, and with `AGENTMATIC_BACKGROUND=true`. */
export function findPreview(): Preview | undefined {
  if (isDeclaredProduction()) return undefined;
  let preview = recognize("AGENTMATIC_PREVIEW", /^(?!(false|0|no|off)$)/i);
  for (const mark of platformMarks) preview ??= recognize(...mark);
  return preview ?? recognizeNetlifyFunction();
}

/**
 * Throws `FailedPrecondition` if Deno hides every platform's mark, and no setting says whether this is a preview. Taking it for
 * production could execute production's runs with unreleased code. A preview cannot share a store in memory or in a file.
 */
export function checkPreviewIsKnown(store: { readonly kind: string }): void {
  if (store.kind === "memory" || store.kind === "sqlite") return;
  if (read("AGENTMATIC_PREVIEW") !== undefined || isDeclaredProduction()) return;
  const variables = platformMarks.map(([variable]) => variable);
  if (!variables.every(isVariableHidden)) return;
  const text = `Deno hides the variables that mark a preview deployment. Add your platform's to --allow-env (one of ${variables.join(", ")}), or set AGENTMATIC_PREVIEW=false if you deploy no previews.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { field: "AGENTMATIC_PREVIEW" } });
}

/** Says once in each process that it is a preview. */
export function logPreview(logger: Logger): void {
  const preview = findPreview();
  if (!preview || loggedNames.has(preview.name)) return;
  loggedNames.add(preview.name);
  const text = `This process is a preview, so it executes only its own runs, has its own keys and limits, fires no schedules and expires nothing. ${override}`;
  logger.log("warn", text, { preview: preview.name, recognizedBy: preview.recognizedBy });
}

/** Throws `FailedPrecondition` in a preview, because production could no longer open a store that it has migrated. */
export function checkMayMigrate(store: string): void {
  const preview = findPreview();
  if (!preview) return;
  const text = `${store} has an older format, and a preview (recognized by ${preview.recognizedBy}) does not migrate a store that production may use. ${override}.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "older-format" } });
}

/** Hashes the name of a key or limit. A preview gets its own hash, so that it never waits for or replaces production's runs. */
export function hashInPreview(name: string | string[], preview: string | undefined): string {
  return hashJson(preview === undefined ? name : { preview, name }, 32);
}

function isDeclaredProduction(): boolean {
  return /^["']?(true|1|yes|on)\b/i.test(read("AGENTMATIC_BACKGROUND") ?? "");
}

function recognize(variable: string, pattern: RegExp, ...nameVariables: string[]): Preview | undefined {
  const value = read(variable);
  if (value === undefined || !pattern.test(value)) return undefined;
  return { name: nameVariables.map(read).find(Boolean) ?? value, recognizedBy: variable };
}

/** Netlify's functions lack the variables of its builds. A preview's host starts with its name, as in `deploy-preview-7--shop`. */
function recognizeNetlifyFunction(): Preview | undefined {
  const { deploy, url } = findNetlifyContext() ?? {};
  if (!deploy || !netlifyPreviewContext.test(deploy.context)) return undefined;
  return { name: /^(.+)--/.exec(url?.hostname ?? "")?.[1] ?? deploy.id, recognizedBy: "Netlify.context" };
}
