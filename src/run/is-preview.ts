import { readEnvironmentVariable } from "../util/optional-runtime-apis.ts";

/**
 * Whether the platform marks this process as a preview deployment, whose database is often a copy of production's. A preview marks
 * the runs that it accepts, does background work only for those, and fires no schedules. `AGENTMATIC_BACKGROUND=true` overrides it.
 */
export function isPreview(): boolean {
  const read = readEnvironmentVariable;
  const isMarked =
    read("VERCEL_ENV") === "preview" ||
    // Netlify
    /^(deploy-preview|branch-deploy)$/.test(read("CONTEXT") ?? "") ||
    // Render
    read("IS_PULL_REQUEST") === "true" ||
    read("HEROKU_PR_NUMBER") !== undefined;
  return isMarked && !/^["']?(true|1|yes|on)\b/i.test(read("AGENTMATIC_BACKGROUND") ?? "");
}
