/** Translates the errors of OpenSSL and the runtimes into the TLS setting that is wrong. */
import type { AgentmaticError } from "../../../src/errors.ts";
import { flattenCauses, serializeCause } from "../../../src/run/errors/serialize-error-cause.ts";

const explanations: readonly (readonly [RegExp, string])[] = [
  [
    /wrong.version.number|packet.length.too.long|InvalidContentType|corrupt message/i,
    "It does not use TLS, but this command does. Unset AGENTMATIC_TLS_CA, _CERT and _KEY and use no https URL, or start it with --tls-cert and --tls-key.",
  ],
  [
    /alert.*(certificate.required|bad.certificate|unknown.ca)/i,
    "It requires a client certificate that its CA has signed. Set AGENTMATIC_TLS_CERT and AGENTMATIC_TLS_KEY.",
  ],
  [/ALTNAME|NotValidForName/i, "Its certificate is for another host name. Use a name that the certificate lists."],
  [
    /CERT_HAS_EXPIRED|CERT_NOT_YET_VALID/,
    "Its certificate has expired or is not valid yet. Renew it, and check the clocks.",
  ],
  [
    /SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)|UnknownIssuer/,
    "Its certificate is not trusted. Set AGENTMATIC_TLS_CA to the file of the CA that signed it.",
  ],
];

/** A TLS server silently closes a plain connection, or one that lacks a required client certificate. */
const closedConnection = /ECONNRESET|EPIPE|ERR_HTTP2_|socket hang up|Protocol error|stream closed|premature close/i;

/** Returns a message about `address`, or undefined if the error has nothing to do with TLS. */
export function explainTlsError(address: string, error: AgentmaticError): string | undefined {
  const causes = flattenCauses(serializeCause(error)).map(({ code = "", message }) => `${code} ${message}`);
  const text = [error.message, ...causes].join("\n");
  const explanation = explanations.find(([pattern]) => pattern.test(text))?.[1];
  if (explanation) return `Cannot connect to ${address}. ${explanation}`;
  if (error.details.reason !== undefined || !closedConnection.test(text)) return undefined;
  const http1 = address.includes("://")
    ? "If it is a web backend, add the path at which app.handler() is served."
    : `If it is a web backend that speaks HTTP/1.1, pass its URL, such as http://${address}.`;
  return `The connection to ${address} closed (${error.message}). ${http1} If it uses TLS, set AGENTMATIC_TLS_CA, and AGENTMATIC_TLS_CERT and _KEY if it requires a client certificate.`;
}
