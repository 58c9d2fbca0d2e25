/** Link-local addresses and cloud metadata services, which a webhook may reach only if the operator lists them. */

const metadataNames: ReadonlySet<string> = new Set([
  "metadata",
  "metadata.goog",
  "metadata.google.internal",
  "metadata.packet.net",
  "metadata.platformequinix.com",
  "metadata.tencentyun.com",
  "api.metadata.cloud.ibm.com",
]);
/** AWS: `instance-data`, alone or in a region's internal domain. */
const awsMetadataName = /^instance-data(\..+\.internal)?$/;

/** Metadata services outside the link-local ranges, in canonical form. */
const metadataAddresses: ReadonlySet<string> = new Set([
  "100.80.80.80", // UCloud
  "100.96.0.96", // Volcengine and BytePlus
  "100.100.100.200", // Alibaba Cloud
  "168.63.129.16", // Azure WireServer
  "192.0.0.192", // Oracle Cloud Classic
  "fd00:42::42", // Scaleway
  "fd00:c1::a9fe:a9fe", // Oracle Cloud
  "fd00:100::100:200", // Alibaba Cloud
  "fd00:a9fe:a9fe::1", // Akamai
  "fd20:ce::254", // Google Cloud
]);
/** AWS instance metadata and EKS Pod Identity. */
const awsIpv6Prefix = "fd00:ec2:";

/** IPv6 addresses that end in an IPv4 address: compatible, mapped, translated and NAT64. */
const trailingIpv4 = /^(?:::|::ffff:|::ffff:0:|64:ff9b::|64:ff9b:1:(?:.*:)?)([\da-f]+):([\da-f]+)$/;
const sixToFour = /^2002:([\da-f]+):([\da-f]*):/;

/**
 * Checks a host name or IP address, without a port, in any spelling that a URL accepts: decimal, octal or hexadecimal IPv4,
 * IPv4 inside IPv6, upper case, a trailing dot. A host that cannot be parsed is restricted. Does not resolve names.
 */
export function isRestrictedHost(host: string): boolean {
  const bracketed = host.includes(":") && !host.startsWith("[") ? `[${host.replace(/%.*/, "")}]` : host;
  const canonical = URL.parse(`http://${bracketed}`)?.hostname.replace(/\.+$/, "");
  if (!canonical) return true;
  if (canonical.startsWith("[")) return isRestrictedIpv6(canonical.slice(1, -1));
  return isRestrictedIpv4(canonical) || metadataNames.has(canonical) || awsMetadataName.test(canonical);
}

function isRestrictedIpv4(address: string): boolean {
  return /^169\.254\.\d+\.\d+$/.test(address) || metadataAddresses.has(address);
}

function isRestrictedIpv6(address: string): boolean {
  const isLinkLocal = /^fe[89ab][\da-f]:/.test(address);
  if (isLinkLocal || address.startsWith(awsIpv6Prefix) || metadataAddresses.has(address)) return true;
  const embedded = trailingIpv4.exec(address) ?? sixToFour.exec(address);
  if (!embedded) return false;
  const groups = embedded.slice(1).map((group) => Number.parseInt(group || "0", 16));
  return isRestrictedIpv4(groups.flatMap((group) => [group >> 8, group & 0xff]).join("."));
}

/** Checks a webhook's host and the addresses it resolved to. Listing the host in `hosts` allows it wherever it points. */
export function isRestrictedTarget(url: URL, addresses: readonly string[], hosts: readonly string[] = []): boolean {
  return !hosts.includes(url.host) && [url.hostname, ...addresses].some(isRestrictedHost);
}
