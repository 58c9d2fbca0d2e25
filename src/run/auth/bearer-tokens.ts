/** Authenticates against a fixed list of bearer tokens. Only hashes are compared, which prevents timing attacks. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { AgentmaticError, invalid } from "../../errors.ts";
import { isBuildPhase } from "../../util/is-build-phase.ts";
import { checkTenant } from "../owner.ts";
import { zonesFromEnvironment } from "../residency/environment-settings.ts";
import { Zones } from "../residency/zones.ts";
import { type Access, type Action, actions, checkResidency, type Grant, readBearerToken } from "./grant.ts";

/** A bearer token and the access that it grants. */
export interface Token extends Grant {
  readonly token: string;
}

export const maxTokens = 10_000;
const minTokenLength = 16;
/** In the columns for the tenant and the residency, this means no restriction. */
const unrestricted = "*";
const encoder = new TextEncoder();

/**
 * Creates an authenticator for up to 10,000 bearer tokens of at least 16 characters each.
 *
 * @throws `InvalidArgument` if an entry is invalid or duplicated. The error gives its index, never the token.
 * @example tokenAccess([{ subject: "web", token, actions: ["read", "run"], tenant: "acme" }]);
 */
export function tokenAccess(tokens: readonly Token[]): Access {
  return isBuildPhase() ? (headers) => createAccess(tokens)(headers) : createAccess(tokens);
}

function createAccess(tokens: readonly Token[]): Access {
  if (tokens.length > maxTokens)
    throw invalid("tokens", `must have at most ${maxTokens} entries, got ${tokens.length}`);
  checkTokens(tokens, (index, member) => `tokens[${index}]${member ? `.${member}` : ""}`);
  const grants = new Map(tokens.map(({ token, ...grant }) => [hashToken(token.trim()), grant]));
  return (headers) => {
    const token = readBearerToken(headers);
    const found = grants.get(hashToken(token)) ?? grants.get(hashToken(unquote(token)));
    if (!found)
      throw new AgentmaticError(
        "Unauthenticated",
        "Unknown bearer token. Check that it is in the server's token list.",
        { details: { reason: "unknown-token" } },
      );
    return found;
  };
}

/**
 * Parses a token file. Each line is `NAME TOKEN ACTION,… [TENANT [ZONE,…]]`. `*` means all tenants or all zones, and `#`
 * starts a comment.
 *
 * @throws `InvalidArgument` with the number of the malformed line.
 */
export function parseTokens(text: string, field = "tokens"): Token[] {
  if (!text && isBuildPhase()) return [];
  const lines = text
    .split(/\r\n?|\n/)
    .map((line, index) => ({ line: line.replace(/(^|\s)#.*/s, "").trim(), location: `${field}, line ${index + 1}` }))
    .filter(({ line }) => line !== "");
  const zones = new Zones(zonesFromEnvironment());
  const tokens = lines.map(({ line, location }) => parseLine(line, location, zones));
  // A build has no secrets, so its tokens are placeholders.
  if (!isBuildPhase()) checkTokens(tokens, (index, member = "token") => `${lines[index]!.location}, ${member}`);
  return tokens;
}

function parseLine(line: string, location: string, zones: Zones): Token {
  const [subject = "", token, list, tenant = unrestricted, residency, ...more] = line.split(/\s+/);
  if (!token || !list || more.length > 0) throw invalid(location, "must be NAME TOKEN ACTION,… [TENANT [ZONE,…]]");
  const given = list.split(",");
  const unknown = given.find((action) => !actions.includes(action as Action));
  // A long value is not echoed, because it may be a token in the wrong column.
  const label = (unknown?.length ?? 0) < minTokenLength ? `"${unknown}"` : "the action";
  if (unknown !== undefined) throw invalid(location, `${label} is not one of ${actions.join(", ")}`);
  if ((tenant === "read" || tenant === "run") && !given.includes(tenant))
    throw invalid(location, `"${tenant}" is in the tenant's column; separate actions with a comma and no space`);
  if (/^-+$/.test(tenant)) throw invalid(location, '"-" is not a tenant; write a tenant\'s name, or * for all tenants');
  if (residency === undefined && tenant.split(",").every((name) => zones.zoneOf(name) !== undefined))
    throw invalid(
      location,
      `"${tenant}" is a zone or region in the tenant's column, where it would not restrict residency; write "TENANT ${tenant}", ` +
        `"* ${tenant}" for all tenants, or "${tenant} *" if that is the tenant's name`,
    );
  return {
    subject,
    token: unquote(token),
    actions: given as Action[],
    ...(tenant !== unrestricted && { tenant }),
    ...(residency !== undefined && residency !== unrestricted && { residency: residency.split(",") }),
  };
}

/** @param locate Names an entry, or one of its members, for an error. */
function checkTokens(tokens: readonly Token[], locate: (index: number, member?: keyof Token) => string): void {
  const indexByToken = new Map<string, number>();
  for (const [index, { token: given, tenant, residency }] of tokens.entries()) {
    const token = given.trim();
    if (token.length < minTokenLength) throw invalid(locate(index), `must have at least ${minTokenLength} characters`);
    const earlier = indexByToken.get(token);
    if (earlier !== undefined) throw invalid(locate(index), `is the same as ${locate(earlier)}`);
    indexByToken.set(token, index);
    if (tenant !== undefined) checkTenant(locate(index, "tenant"), tenant);
    if (residency !== undefined) checkResidency(locate(index, "residency"), residency);
  }
}

/** People quote a token in its file, and `docker --env-file` keeps the quotes of a client's variable. */
function unquote(token: string): string {
  return token.replace(/^(["'])(.+)\1$/, "$2");
}

function hashToken(token: string): string {
  return bytesToHex(sha256(encoder.encode(token)));
}
