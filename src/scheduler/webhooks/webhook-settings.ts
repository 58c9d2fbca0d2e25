/** The operator's webhook settings and their validation. */

import { invalid } from "../../errors.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { fromBase64 } from "../../storage/checkpoint/codec/base64.ts";
import { isBuildPhase } from "../../util/is-build-phase.ts";

export interface WebhookSettings {
  /** The signing secret: `whsec_` followed by 24 to 64 random bytes in base64. It is never stored. */
  readonly secret: string;
  /**
   * The only hosts that webhooks may call, such as `hooks.example.com` or `localhost:8080`. An entry includes the port,
   * unless that is the scheme's default. Required on an edge worker, behind an egress proxy and with `fetch`.
   * Default: any host that has only public addresses.
   */
  readonly hosts?: readonly string[];
  /**
   * The region of each host, such as `{ "hooks.example.com": "eu-west-1" }`. If a run has a residency rule, hosts that
   * are unlisted or outside the rule receive its status but not its result.
   */
  readonly regions?: Readonly<Record<string, string>>;
  readonly fetch?: typeof fetch;
}

const secretPrefix = "whsec_";
const secretBytes = { min: 24, max: 64 } as const;

/** Throws `InvalidArgument` if nothing would keep a caller's URL away from private addresses. */
export function checkHosts({ hosts, fetch }: WebhookSettings, canPinAddresses: boolean): void {
  if (hosts || (canPinAddresses && !fetch)) return;
  const where = fetch ? "with a custom fetch" : "on this runtime";
  throw invalid(
    "webhooks.hosts",
    `is required ${where}, which cannot check where a name points. List the receivers, as in ["hooks.example.com"].`,
  );
}

/** Throws `InvalidArgument`, naming the host. */
export function checkRegions(regions: unknown): void {
  if (regions === undefined) return;
  if (!isObject(regions)) throw invalid("webhooks.regions", "must be an object that maps hosts to regions");
  for (const [host, region] of Object.entries(regions)) {
    if (typeof region === "string" && region !== "" && URL.parse(`https://${host}`)?.host === host) continue;
    throw invalid(
      `webhooks.regions["${host}"]`,
      'must be a host and its region, as in { "hooks.example.com": "eu-west-1" }',
    );
  }
}

/** Decodes the signing secret. Throws `InvalidArgument`, without revealing the secret. */
export function decodeWebhookSecret(secret: unknown): Uint8Array<ArrayBuffer> {
  // Nothing is signed during a build, and Web Crypto refuses an empty key.
  if (!secret && isBuildPhase()) return new Uint8Array();
  const { min, max } = secretBytes;
  try {
    const bytes = new Uint8Array(fromBase64(String(secret).slice(secretPrefix.length)));
    if (String(secret).startsWith(secretPrefix) && bytes.length >= min && bytes.length <= max) return bytes;
  } catch {
    // Invalid base64 gets the same error as any other malformed secret.
  }
  throw invalid("webhooks.secret", `must be "${secretPrefix}" and the base64 of ${min} to ${max} random bytes`);
}
