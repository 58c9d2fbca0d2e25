/**
 * The server's half of OpenID Connect sign-in. The console obtains an ID token in the browser and sends it as its bearer
 * token, so the server keeps no session and any replica can serve any request.
 */
import { decodeJwt, type JWTPayload } from "jose";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { type Access, readBearerToken } from "../../../src/run/auth/grant.ts";
import { createJwtVerifier } from "./jwt.ts";
import { createClaimMapper, type OidcClaims, type OidcRoles } from "./oidc-claims.ts";
import type { OidcConsoleSettings, ProviderMetadata } from "./oidc-console-settings.ts";
import { createDiscovery, isSecureUrl } from "./oidc-discovery.ts";

/** The OpenID Connect provider through which staff sign in to the console. */
export interface OidcOptions {
  /** The provider's issuer URL, exactly as in its tokens. It must use https, except on a loopback address. */
  readonly issuer: string;
  /** The ID of a public client whose redirect URI is the console's URL, such as `https://agents.example/console`. */
  readonly clientId: string;
  /** The scopes to request besides `openid`. Default: those of `profile`, `email` and `offline_access` that the provider has. */
  readonly scopes?: readonly string[] | undefined;
  /** The names of the claims to read from an ID token. */
  readonly claims?: OidcClaims | undefined;
  /** Default: the roles `agentmatic:read` and `agentmatic:run` grant those permissions. */
  readonly roles?: OidcRoles | undefined;
}

export interface OidcSignIn {
  /** Accepts the console's ID tokens, and passes all other credentials on. */
  readonly access: Access;
  readonly consoleSettings: () => Promise<OidcConsoleSettings>;
}

const optionNames: OptionNames<OidcOptions> = { issuer: true, clientId: true, scopes: true, claims: true, roles: true };
const defaultScopes = ["profile", "email", "offline_access"];

/** Throws `InvalidArgument`, naming the option. */
export function createOidcSignIn(options: OidcOptions, otherAccess: Access, logger: Logger): OidcSignIn {
  checkOidcOptions(options);
  const { issuer, clientId } = options;
  const toGrant = createClaimMapper(options.claims, options.roles);
  const discover = createDiscovery(issuer, logger);
  let verify: ReturnType<typeof createJwtVerifier> | undefined;
  return {
    async access(headers) {
      const token = findConsoleToken(headers, options);
      if (token === undefined) return await otherAccess(headers);
      const { jwks_uri: keys } = await discover();
      verify ??= createJwtVerifier({ keys, issuer, audience: clientId });
      return toGrant(await verify(token));
    },
    consoleSettings: () =>
      discover().then(
        (provider) => ({ provider, clientId, scopes: chooseScopes(options, provider) }),
        (thrown: unknown) => ({ error: AgentmaticError.from(thrown).message }),
      ),
  };
}

/** Throws `InvalidArgument`, naming the option. */
export function checkOidcOptions(options: OidcOptions): void {
  checkNames("oidc.", options, optionNames);
  const { issuer, clientId, scopes = [], claims, roles } = options;
  if (!isSecureUrl(issuer) || /[?#]/.test(issuer))
    throw invalid("oidc.issuer", "must be an https URL without credentials or a query; http works only on loopback");
  if (typeof clientId !== "string" || clientId === "") throw invalid("oidc.clientId", "is required");
  if (!Array.isArray(scopes) || !scopes.every((scope) => typeof scope === "string" && /^[!-~]+$/.test(scope)))
    throw invalid("oidc.scopes", "must be a list of scope names");
  createClaimMapper(claims, roles);
}

/** The `Access` of a server that has sign-in and no other credentials. */
export function requireSignIn(): never {
  throw new AgentmaticError(
    "Unauthenticated",
    "The request has no valid credentials. Sign in to use the console. Programs need a token or JWT that the server accepts.",
  );
}

/** Reads unverified claims, but only to choose which verification applies. */
function findConsoleToken(headers: Headers, { issuer, clientId }: OidcOptions): string | undefined {
  let token: string;
  let claims: JWTPayload;
  try {
    token = readBearerToken(headers);
    claims = decodeJwt(token);
  } catch {
    return undefined;
  }
  // A token that was issued to another client may list this one among its audiences (OpenID Connect Core, 3.1.3.7).
  const audiences = [claims.aud].flat();
  const holder = claims.azp ?? (audiences.length === 1 ? audiences[0] : undefined);
  return claims.iss === issuer && audiences.includes(clientId) && holder === clientId ? token : undefined;
}

function chooseScopes({ scopes }: OidcOptions, { scopes_supported: supported }: ProviderMetadata): string[] {
  const wanted = scopes ?? defaultScopes.filter((scope) => !Array.isArray(supported) || supported.includes(scope));
  return [...new Set(["openid", ...wanted])];
}
