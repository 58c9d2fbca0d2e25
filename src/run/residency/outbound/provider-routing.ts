/**
 * Recognizes model calls that a provider may process outside the region of the host that receives them.
 *
 * - https://docs.aws.amazon.com/bedrock/latest/userguide/geographic-cross-region-inference.html
 * - https://cloud.google.com/vertex-ai/generative-ai/docs/learn/locations
 * - https://developers.openai.com/api/docs/guides/data-residency
 * - https://docs.mistral.ai/inference/regional-inference
 */

/** Hosts that promise no region, each with its counterpart for the EU. A wildcard in the host table never covers them. */
export const globalEndpoints: ReadonlyMap<string, string> = new Map([
  ["api.openai.com", "eu.api.openai.com"],
  ["api.mistral.ai", "api.eu.mistral.ai"],
  ["aiplatform.googleapis.com", "europe-west4-aiplatform.googleapis.com"],
  ["generativelanguage.googleapis.com", "europe-west4-aiplatform.googleapis.com"],
]);

/** A Bedrock inference profile, alone or at the end of an ARN: `global.anthropic.claude-…`. */
const inferenceProfile = /(?:^|\/|%2F)(global|eu|us|us-gov|ca|apac|jp|au)\.[a-z\d-]+\.[a-z][^/]*$/i;
const bedrockPath = /\/model\/(.+)\/(?:converse|invoke)[a-z-]*$/;
const globalVertexPath = /\/locations\/global\/(?:publishers|endpoints)\//;

/** Returns the zone over which the provider spreads a model's calls, `global` for the whole world, or undefined. */
export function routedZoneOfModel(modelId: string): string | undefined {
  return inferenceProfile.exec(modelId)?.[1]?.toLowerCase();
}

/** Whether this is the ARN of a Bedrock resource that may stand for a global profile. Its host then says nothing of its region. */
export function hidesRouting(modelId: string): boolean {
  return /^arn:.*:(application-inference-profile|(default-)?prompt-router|prompt)\//.test(modelId);
}

/** Like `routedZoneOfModel`, for a request. */
export function routedZoneOfUrl({ pathname }: URL): string | undefined {
  return globalVertexPath.test(pathname) ? "global" : routedZoneOfModel(bedrockPath.exec(pathname)?.[1] ?? "");
}
