/**
 * Reads regions from a certificate's subject alternative names, such as `agentmatic://region/eu-west-1`. The DER bytes
 * (RFC 5280) are parsed directly, because on some runtimes a name containing a comma can forge entries in the text
 * form.
 */

import { Buffer } from "node:buffer";
import { X509Certificate } from "node:crypto";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { isSameRegion } from "../../../src/util/region-names.ts";
import { unverifiedRegionClaim } from "./jwt.ts";
import { readPem, type TlsOptions } from "./tls.ts";

const prefix = "agentmatic://region/";
/** `subjectAltName`, 2.5.29.17. */
const subjectAltNameOid = "551d11";
const tags = { sequence: 0x30, id: 0x06, octets: 0x04, extensions: 0xa3, uri: 0x86 } as const;

interface DerElement {
  readonly tag: number;
  readonly body: Uint8Array;
}

/** Returns the regions in an already verified DER certificate, or an empty list if it has none or is malformed. */
export function certificateRegions(der: Uint8Array): readonly string[] {
  const children = (part: DerElement | undefined, tag: number) => (part?.tag === tag ? parseDer(part.body) : []);
  const [certificate] = parseDer(der);
  const [signed] = children(certificate, tags.sequence);
  const holder = children(signed, tags.sequence).find(({ tag }) => tag === tags.extensions);
  const [extensions] = children(holder, tags.extensions);
  return children(extensions, tags.sequence).flatMap((extension) => {
    const [id, ...others] = children(extension, tags.sequence);
    if (id?.tag !== tags.id || Buffer.from(id.body).toString("hex") !== subjectAltNameOid) return [];
    const [names] = children(others.at(-1), tags.octets);
    return children(names, tags.sequence).flatMap(({ tag, body }) => {
      const text = tag === tags.uri ? new TextDecoder().decode(body) : "";
      return text.startsWith(prefix) && text !== prefix ? [text.slice(prefix.length)] : [];
    });
  });
}

/**
 * Checks a worker's declared region ("" if none) against its attested regions and returns the verified one, or
 * undefined if none is attested. Throws `ResidencyViolation` on a mismatch.
 */
export function verifyRegion(
  subject: string,
  declared: string,
  attested: readonly string[],
  proof = "certificate",
): string | undefined {
  const [only, ...more] = attested;
  if (only === undefined) return undefined;
  if (attested.some((region) => isSameRegion(region, declared))) return declared;
  if (declared === "" && more.length === 0) return only;
  const claim = declared === "" ? "declares no region" : `declares region ${declared}`;
  throw new AgentmaticError(
    "ResidencyViolation",
    `${subject} ${claim}, but its ${proof} is for ${attested.join(" and ")}`,
  );
}

/**
 * Determines this process's region from its setting, certificate and token. Throws `InvalidArgument` if they disagree.
 */
export function resolveLocalRegion(setting: string, tls: TlsOptions | undefined, token?: string): string {
  const declared = setting.trim();
  try {
    const region = verifyRegion("this worker", declared, localCertificateRegions(tls)) ?? declared;
    if (token === undefined) return region;
    return verifyRegion("this worker", region, [unverifiedRegionClaim(token)], "token") ?? region;
  } catch (thrown) {
    throw AgentmaticError.is(thrown, "ResidencyViolation") ? invalid("region", thrown.message) : thrown;
  }
}

export function localCertificateRegions(tls: TlsOptions | undefined): readonly string[] {
  const { cert } = tls ? readPem(tls) : {};
  return cert === undefined ? [] : certificateRegions(new X509Certificate(cert).raw);
}

/** Parses consecutive DER elements. Returns an empty list for malformed input. */
function parseDer(der: Uint8Array): readonly DerElement[] {
  const parts: DerElement[] = [];
  for (let offset = 0; offset < der.length; ) {
    const tag = der[offset]!;
    let length = der[offset + 1] ?? Number.NaN;
    let start = offset + 2;
    if (length > 127) {
      const digits = der.subarray(start, start + (length & 127));
      start += digits.length;
      length = digits.reduce((value, digit) => value * 256 + digit, 0);
    }
    offset = start + length;
    if (!(offset <= der.length)) return [];
    parts.push({ tag, body: der.subarray(start, offset) });
  }
  return parts;
}
