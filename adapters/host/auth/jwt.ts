/** Verifies JWT bearer tokens (RFC 9068) from an identity provider, using `jose`. */
import {
  createLocalJWKSet,
  createRemoteJWKSet,
  decodeJwt,
  errors,
  type JSONWebKeySet,
  type JWTPayload,
  jwtVerify,
} from "jose";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../src/errors.ts";
import {
  type Access,
  type Action,
  actions,
  checkResidency,
  type Grant,
  readBearerToken,
} from "../../../src/run/auth/grant.ts";
import { checkTenant } from "../../../src/run/owner.ts";

/** The identity provider whose tokens are accepted. */
export interface JwtIssuer {
  /** The provider's public keys: the URL of its JWK Set, or the set itself. */
  readonly keys: string | JSONWebKeySet;
  /** The required `iss` claim. */
  readonly issuer: string;
  /** The required `aud` claim. */
  readonly audience: string;
}

/** Options for `jwtAccess`. */
export interface JwtOptions extends JwtIssuer {
  /**
   * The claim that has the caller's tenant, or `*` for all tenants. A token without it is rejected. Dots select a nested claim.
   * Default: `tenant`, which may be absent.
   */
  readonly tenantClaim?: string;
  /**
   * The claim, a string or list, that has the zones or regions of the caller's runs, or `*` for any. A token without it is
   * rejected. Default: `residency`, which may be absent.
   */
  readonly residencyClaim?: string;
}

const optionNames: OptionNames<JwtOptions> = {
  keys: true,
  issuer: true,
  audience: true,
  tenantClaim: true,
  residencyClaim: true,
};

/** Only asymmetric algorithms are allowed: with a shared secret, any server could forge tokens for the others. */
const algorithms = ["RS256", "PS256", "ES256", "ES384", "EdDSA"];
const clockToleranceSeconds = 30;
const scopePrefix = "agentmatic:";
const userActions: readonly Action[] = ["read", "run"];

/**
 * Authenticates callers by JWT. A token's permissions are the values `agentmatic:read`, `agentmatic:run`, `agentmatic:work`
 * and `agentmatic:admin` in its `scope`, `scp` and `roles` claims, each a list or a space-separated string. The URL client
 * takes `sub` for an end user, unless it equals `client_id` or the token also has `agentmatic:backend`. The value
 * `agentmatic:user` grants `read` and `run` only through that client, and only as `sub`.
 *
 * @throws `InvalidArgument`, naming the option.
 */
export function jwtAccess(options: JwtOptions): Access {
  checkNames("", options, optionNames);
  const named = { tenant: options.tenantClaim, residency: options.residencyClaim };
  const verify = createJwtVerifier(options);
  return async (headers) => {
    const payload = await verify(readBearerToken(headers));
    const { sub: subject = "" } = payload;
    const isEndUser = grantedScopes(payload).includes(`${scopePrefix}user`);
    return {
      subject,
      actions: grantedActions(payload),
      ...readRestrictions(payload, named),
      ...((isEndUser || !isBackend(payload)) && { user: subject }),
      ...(isEndUser && { userActions }),
    };
  };
}

/**
 * Creates a function that verifies a token's signature, issuer, audience and lifetime and returns its claims. That
 * function throws `Unauthenticated`, or `Unavailable` if the keys cannot be fetched. Invalid options throw
 * `InvalidArgument`.
 */
export function createJwtVerifier({ keys, issuer, audience }: JwtIssuer): (token: string) => Promise<JWTPayload> {
  for (const [field, value] of Object.entries({ issuer, audience })) if (!value) throw invalid(field, "is required");
  if (typeof keys === "string" && !URL.canParse(keys)) throw invalid("keys", `"${keys}" is not a valid URL`);
  const keySet = typeof keys === "string" ? createRemoteJWKSet(new URL(keys)) : createLocalJWKSet(keys);
  const expected = { issuer, audience, algorithms, clockTolerance: clockToleranceSeconds, requiredClaims: ["exp"] };
  return async (token) => {
    try {
      return (await jwtVerify(token, keySet, expected)).payload;
    } catch (thrown) {
      throw toAuthError(thrown);
    }
  };
}

/** Returns the `region` claim. Throws `Unauthenticated` if it is missing. */
export function regionClaim({ region }: JWTPayload): string {
  if (typeof region === "string" && region !== "") return region;
  throw new AgentmaticError("Unauthenticated", 'Invalid JWT: the "region" claim must be a non-empty string.');
}

/** Returns the `region` claim of this process's own token without verifying it. Throws `InvalidArgument`. */
export function unverifiedRegionClaim(token: string): string {
  try {
    return regionClaim(decodeJwt(token));
  } catch {
    throw invalid("regionToken", "must be a JWT with a claim `region`");
  }
}

/** RFC 9068 uses `scope`; Entra ID uses `scp` for users and `roles` for applications. */
function grantedScopes({ scope, scp, roles }: JWTPayload): unknown[] {
  // List items are not split: a role named "not agentmatic:admin" must grant nothing.
  return [scope, scp, roles].flatMap((claim) => (typeof claim === "string" ? claim.split(" ") : claim));
}

function grantedActions(payload: JWTPayload): Action[] {
  const granted = grantedScopes(payload);
  return actions.filter((action) => granted.includes(scopePrefix + action));
}

/** A token that a client got for itself has the client's ID as its subject (RFC 9068, section 2.2). */
function isBackend(payload: JWTPayload): boolean {
  const isClientToken = payload.sub !== undefined && payload.sub === payload.client_id;
  return isClientToken || grantedScopes(payload).includes(`${scopePrefix}backend`);
}

/** Reads a token's tenant and residency rule from the named claims, or else from the default ones. Throws `Unauthenticated`. */
export function readRestrictions(
  payload: JWTPayload,
  named: { readonly tenant?: string | undefined; readonly residency?: string | undefined },
): Pick<Grant, "tenant" | "residency"> {
  // A misspelled or unreleased claim must not lift the restriction that it was configured for.
  const tenant = named.tenant === undefined ? payload.tenant : requireClaim(payload, named.tenant);
  const zones = named.residency === undefined ? payload.residency : requireClaim(payload, named.residency);
  const restricts = (value: unknown) => value !== undefined && value !== "*";
  return {
    ...(restricts(tenant) && { tenant: parseTenantClaim(named.tenant ?? "tenant", tenant) }),
    ...(restricts(zones) && { residency: parseResidencyClaim(named.residency ?? "residency", zones) }),
  };
}

/** Like `readClaim`, but throws `Unauthenticated` if the claim is missing. */
export function requireClaim(payload: JWTPayload, claim: string): unknown {
  const value = readClaim(payload, claim);
  if (value !== undefined) return value;
  const message = `Invalid JWT: it has no "${claim}" claim. Have the identity provider add it.`;
  throw new AgentmaticError("Unauthenticated", message, { details: { reason: "invalid-claim", claim } });
}

/** Dots select a nested claim, unless a claim has the whole name. */
export function readClaim(payload: JWTPayload, name: string): unknown {
  let value: unknown = payload;
  for (const key of Object.hasOwn(payload, name) ? [name] : name.split(".")) {
    if (typeof value !== "object" || value === null || !Object.hasOwn(value, key)) return undefined;
    value = Reflect.get(value, key);
  }
  return value;
}

function parseTenantClaim(claim: string, tenant: unknown): string {
  if (typeof tenant !== "string")
    throw new AgentmaticError("Unauthenticated", `Invalid JWT: the "${claim}" claim must be a string.`);
  checkTenant(claim, tenant);
  return tenant;
}

/** A malformed residency claim is rejected, because ignoring it would lift the restriction. */
function parseResidencyClaim(claim: string, zones: unknown): readonly string[] {
  const names: unknown = typeof zones === "string" ? [zones] : zones;
  try {
    checkResidency(claim, names);
    return names;
  } catch (thrown) {
    throw new AgentmaticError("Unauthenticated", `Invalid JWT: claim ${AgentmaticError.from(thrown).message}`);
  }
}

/** Maps `jose` errors to error codes. A failure to fetch the keys is not the caller's fault, so it is `Unavailable`. */
function toAuthError(thrown: unknown): AgentmaticError {
  if (thrown instanceof errors.JWTExpired)
    return new AgentmaticError("Unauthenticated", "the token has expired", { details: { reason: "expired-token" } });
  if (thrown instanceof errors.JWTClaimValidationFailed) {
    const details = { reason: "invalid-claim", claim: thrown.claim };
    return new AgentmaticError("Unauthenticated", `Invalid JWT: the "${thrown.claim}" claim failed validation.`, {
      details,
    });
  }
  const tokenErrors = [errors.JWTInvalid, errors.JWSInvalid, errors.JWSSignatureVerificationFailed];
  const keyErrors = [errors.JOSEAlgNotAllowed, errors.JWKSNoMatchingKey, errors.JOSENotSupported];
  if ([...tokenErrors, ...keyErrors].some((kind) => thrown instanceof kind)) {
    return new AgentmaticError("Unauthenticated", "Invalid JWT: it is malformed or not signed by a trusted key.", {
      details: { reason: "invalid-token" },
    });
  }
  return new AgentmaticError(
    "Unavailable",
    "Cannot verify the JWT: failed to load the identity provider's signing keys.",
    { cause: thrown },
  );
}
