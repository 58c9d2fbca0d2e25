/**
 * Closes a worker's port to everyone who cannot read its store. A caller signs an expiry time with the cluster secret, and sends
 * `STORE_EXPIRY_SIGNATURE` for each of its stores, joined by commas.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import { type Access, actions } from "../../../src/run/auth/grant.ts";
import { wrongSignatureReason } from "../../../src/run/auth/watch-credential-revocation.ts";
import { isInfrastructureError } from "../../../src/run/errors/transient-store-errors.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { type ClusterSecret, clusterSecretsOf } from "./cluster-secret.ts";
import { matchesSecret } from "./parent-authentication.ts";

/** With a header of its own, a client can send its bearer token too, and so reaches workers with and without `--tokens`. */
export const clusterTokenHeader = "agentmatic-cluster-token";

/** Returns the token for one call, or undefined if the caller has no shared store. */
export type ClusterToken = () => Promise<string | undefined>;

const callLifetimeMs = 600_000;
/** The secret is read again before a call is signed or refused, at most this often. */
const freshMs = 1_000;
/** A worker accepts a replaced secret for at most this long. */
const staleMs = 45_000;
/** Follows the tag, if it is known, of a store whose secret the caller will be able to read later. */
const pending = "_pending";
const partPattern = /^(?:\w{16})?_pending$|^\w{16}_\d{1,15}_\w{64}$/;

/** It never throws, because the worker may need no token, or only that of another zone. */
export async function createClusterToken(saver: Saver): Promise<string | undefined> {
  if (!saver.shared) return undefined;
  const parts = clusterSecretsOf(saver).map(async (secret) => {
    await secret.refresh(freshMs);
    const { readError, storeTag } = secret;
    const mayReadLater = !readError || isInfrastructureError(readError);
    return signExpiry(secret, callLifetimeMs) ?? (mayReadLater ? storeTag + pending : undefined);
  });
  return (await Promise.all(parts)).filter(Boolean).join() || undefined;
}

/** Returns one store's part of a token, or undefined without a secret. */
export function signExpiry(secret: ClusterSecret, lifetimeMs: number): string | undefined {
  const expiryMs = Math.round(secret.clock.wallMs()) + lifetimeMs;
  const signature = secret.sign(expiryMs);
  return signature && `${secret.storeTag}_${expiryMs}_${signature}`;
}

/** A worker with several stores needs a signature for each, or one zone's secret would open the others' data. */
export function clusterTokenAccess(saver: Saver): Access {
  return async (headers) => {
    const token = headers.get(clusterTokenHeader) ?? headers.get("authorization")?.replace(/^bearer +/i, "") ?? "";
    const parts = token.split(",").filter((part) => partPattern.test(part));
    if (parts.length === 0)
      throw new AgentmaticError(
        "Unauthenticated",
        'This worker accepts only callers that share its store. Get a bearer token with "agentmatic token", or start the worker with --tokens.',
      );
    for (const secret of clusterSecretsOf(saver)) await verify(secret, parts);
    return { subject: "cluster", actions };
  };
}

/** Whatever may pass by itself is `Unavailable`, because a coordinator rejects new runs if all workers answer `Unauthenticated`. */
async function verify(secret: ClusterSecret, parts: readonly string[]): Promise<void> {
  await secret.refresh(staleMs, { create: true });
  const check = () => findProblem(secret, parts);
  if (!check()) return;
  await secret.refresh(freshMs, { create: true });
  const problem = check();
  if (problem) throw problem;
}

function findProblem(secret: ClusterSecret, parts: readonly string[]): AgentmaticError | undefined {
  const [, expiry, signature] = parts.find((part) => part.startsWith(`${secret.storeTag}_`))?.split("_") ?? [];
  const expected = secret.sign(Number(expiry));
  if (!expected) return new AgentmaticError("Unavailable", "The worker cannot read the cluster secret from its store.");
  if (signature === undefined)
    return expiry !== undefined || parts.includes(pending)
      ? new AgentmaticError("Unavailable", "The caller has not yet read the cluster secret from its store.")
      : new AgentmaticError("FailedPrecondition", "Store mismatch: the cluster token is not for the worker's store.");
  if (!matchesSecret(expected, signature))
    return new AgentmaticError(
      "Unavailable",
      "The cluster token does not match the secret, which may have been rotated.",
      {
        details: { reason: wrongSignatureReason },
      },
    );
  if (Number(expiry) > secret.clock.wallMs()) return undefined;
  return new AgentmaticError(
    "Unauthenticated",
    'The cluster token has expired. Get a new one with "agentmatic token".',
    {
      details: { reason: "expired-token" },
    },
  );
}
