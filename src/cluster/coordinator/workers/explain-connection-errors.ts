/** Explains why a coordinator cannot connect to its workers, and whether waiting can help. */
import { AgentmaticError, type ErrorCode } from "../../../errors.ts";
import { flattenCauses, serializeCause } from "../../../run/errors/serialize-error-cause.ts";
import type { RunSpec } from "../../../run/run-record.ts";

export interface ConnectionProblem {
  /** The worker's address, or `discovery`. */
  readonly source: string;
  readonly error: AgentmaticError;
  /** True if the connection will fail until the configuration changes. */
  readonly isPermanent: boolean;
  /** Names the mistake and its fix, without addresses or store IDs. */
  readonly hint: string;
}

const maxListedProblems = 3;

const rejectionHints: Partial<Record<ErrorCode, string>> = {
  Unauthenticated:
    "Use the workers' store and encryption keys, or, if they have --tokens, set the cluster's token option.",
  PermissionDenied: 'Give the cluster\'s token the "work" permission.',
  FailedPrecondition:
    "The application and its workers need the same store and encryption settings; a MemorySaver cannot be shared.",
  ResidencyViolation: "Make the worker's region match its certificate or region token.",
};
const regionTokenHint = "Renew the worker's --region-token, and check the issuer in the attested option.";
const formatHint = "Install the same release of agentmatic on the worker and in this process.";
const certificateErrorCode = /CERT|UNABLE_TO_VERIFY/;
const certificateHint = "Check the certificates and serverName in the cluster's tls option.";
const unreachableHint =
  "Check that the worker is running, that the address is its --listen port, and that both sides or neither use TLS.";

export function classifyConnectionError(source: string, error: AgentmaticError): ConnectionProblem {
  if (error.details.field === "regionToken") return { source, error, isPermanent: true, hint: regionTokenHint };
  if (error.details.reason === "format-mismatch") return { source, error, isPermanent: true, hint: formatHint };
  const isCertificateError = flattenCauses(serializeCause(error)).some(({ code = "" }) =>
    certificateErrorCode.test(code),
  );
  const hint = isCertificateError ? certificateHint : rejectionHints[error.code];
  return { source, error, isPermanent: hint !== undefined, hint: hint ?? unreachableHint };
}

/** A run with a `caller` may belong to a tenant, who must not learn worker addresses or store IDs. */
export function describeProblems(problems: readonly ConnectionProblem[], { caller }: Pick<RunSpec, "caller">): string {
  const hints = [...new Set(problems.map(({ hint }) => hint))].join(" ");
  if (caller !== undefined) return `Cannot connect to workers; the coordinator's log has the details. ${hints}`;
  const listed = problems
    .slice(0, maxListedProblems)
    .map(({ source, error }) => `${source} (${error.code}: ${error.message})`);
  const more = problems.length > listed.length ? ` and ${problems.length - listed.length} more` : "";
  return `Cannot connect to workers: ${listed.join(", ")}${more}. ${hints}`;
}

/**
 * Creates the error for a run that is rejected because every connection fails permanently. The worker's own code is
 * only a detail: an API client would take `Unauthenticated` to be about its own token.
 */
export function misconfigurationError(
  problems: readonly ConnectionProblem[],
  spec: Pick<RunSpec, "caller">,
): AgentmaticError {
  const details = { connectionError: problems[0]!.error.code };
  return new AgentmaticError("FailedPrecondition", describeProblems(problems, spec), { details });
}
