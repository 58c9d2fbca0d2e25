/**
 * Graph versions as callers and workers exchange them. A graph that contains agents appends the fingerprint of their
 * tools, as in `2+tools.9f3c…`, so that placement only matches workers with the caller's tools and approval settings.
 * Checkpoints and `migrate` use the base version, because changing a tool does not change the shape of the state.
 */
import type { GraphRef } from "../worker-protocol-types.ts";

const toolsSuffix = /\+tools\.([0-9a-f]{16})$/;

/** Leaves the choice of a request's version to the coordinator, like a request to the runs API without one. */
export const deployedVersion = "";

/** Returns the name and version under which a compiled graph is served and submitted. */
export function graphRefOf(plan: GraphRef & { readonly tools?: { readonly fingerprint: string } }): GraphRef {
  const { name, version, tools } = plan;
  return { name, version: withFingerprint(version, tools?.fingerprint) };
}

/** Returns the version with this tool fingerprint, or unchanged if there is none. */
export function withFingerprint(version: string, fingerprint: string | undefined): string {
  return fingerprint ? `${baseVersion(version)}+tools.${fingerprint}` : version;
}

/** Returns the tool fingerprint, if there is one. */
export function toolFingerprint(version: string): string | undefined {
  return toolsSuffix.exec(version)?.[1];
}

/** Removes the tool fingerprint, if there is one. */
export function baseVersion(version: string): string {
  return version.replace(toolsSuffix, "");
}

/**
 * Whether a worker that serves one version may execute a run that asks for another. A run without a tool fingerprint
 * accepts any tools: it comes from an HTTP client, or from a record that was stored without one.
 */
export function servesVersion(served: string, wanted: string): boolean {
  return served === wanted || baseVersion(served) === wanted;
}
