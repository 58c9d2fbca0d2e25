/** Tells public addresses from the others, following IANA's registries of special-purpose addresses (RFC 6890). */
import { BlockList, isIP } from "node:net";

const privateIpv4: readonly (readonly [network: string, bits: number])[] = [
  ["0.0.0.0", 8],
  ["10.0.0.0", 8],
  ["100.64.0.0", 10],
  ["127.0.0.0", 8],
  // Azure serves its virtual machines' configuration at this address, outside the private ranges.
  ["168.63.129.16", 32],
  ["169.254.0.0", 16],
  ["172.16.0.0", 12],
  ["192.0.0.0", 24],
  ["192.0.2.0", 24],
  ["192.88.99.0", 24],
  ["192.168.0.0", 16],
  ["198.18.0.0", 15],
  ["198.51.100.0", 24],
  ["203.0.113.0", 24],
  ["224.0.0.0", 3],
];
/** A network with only IPv6 reaches IPv4 hosts under this prefix (RFC 6052). */
const nat64Prefix = "64:ff9b::";

const routedIpv6 = new BlockList();
routedIpv6.addSubnet("2000::", 3, "ipv6");
routedIpv6.addSubnet(nat64Prefix, 96, "ipv6");

const reserved = new BlockList();
for (const [network, bits] of privateIpv4) {
  reserved.addSubnet(network, bits);
  reserved.addSubnet(nat64Prefix + network, 96 + bits, "ipv6");
}
// These are for protocols such as Teredo, for documentation, and for 6to4.
reserved.addSubnet("2001::", 23, "ipv6");
reserved.addSubnet("2001:db8::", 32, "ipv6");
reserved.addSubnet("3fff::", 20, "ipv6");
reserved.addSubnet("2002::", 16, "ipv6");

/** Checks an IP address, or the `hostname` of a URL. It resolves no names, so it knows only `localhost` to be private. */
export function isPrivateHost(host: string): boolean {
  const address = host.replace(/^\[|\]$|%.*/g, "");
  if (isIP(address) === 6) return !routedIpv6.check(address, "ipv6") || reserved.check(address, "ipv6");
  return isIP(address) === 4 ? reserved.check(address) : /(^|\.)localhost\.?$/.test(host);
}
