/** The address check as a pure function: nothing here resolves a name or opens a connection. */
import { expect, test } from "vitest";
import { isPrivateHost } from "../../../../adapters/host/network/private-hosts.ts";

const isPrivate = (host: string) => isPrivateHost(new URL(`http://${host}`).hostname);

test.each([
  ...["127.0.0.1", "127.1", "0", "10.0.0.1", "172.31.255.255", "192.168.0.1", "100.64.0.1", "198.19.0.1", "224.0.0.1"],
  ...["255.255.255.255", "169.254.0.1.", "2851995649", "0xa9fe0001", "0251.0376.0.1", "%31%30.0.0.1", "１０.0.0.1"],
  ...[
    "168.63.129.16",
    "localhost",
    "LOCALHOST.",
    "app.localhost",
    "[::]",
    "[::1]",
    "[FE80::1]",
    "[fd00::1]",
    "[fec0::1]",
  ],
  ...[
    "[ff02::1]",
    "[::ffff:10.0.0.1]",
    "[::10.0.0.1]",
    "[64:ff9b::a00:1]",
    "[64:ff9b:1::1]",
    "[2002:a00:1::]",
    "[2001::1]",
  ],
])("%s is private", (host) => {
  expect(isPrivate(host)).toBe(true);
});

// The blocks that IANA's two registries of special-purpose addresses do not mark as globally reachable, as of October 2025.
test.each(
  `0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.88.99.2/32
  192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 ::1/128 ::/128 ::ffff:0:0/96 64:ff9b:1::/48 100::/64
  100:0:0:1::/64 2001::/23 2001:db8::/32 2002::/16 3fff::/20 5f00::/16 fc00::/7 fe80::/10`.split(/\s+/),
)("the first and the last address of %s are private", (block) => {
  const [network = "", bits] = block.split("/");
  const [separator, width, count, radix] = network.includes(":") ? [":", 16, 8, 16] : [".", 8, 4, 10];
  const [head = [], tail = []] = network.split("::").map((part) => part.split(separator).filter(Boolean));
  const groups = [...head, ...Array<string>(count - head.length - tail.length).fill("0"), ...tail];
  const last = groups.map((group, index) => {
    const hostBits = Math.min(width, Math.max(0, (index + 1) * width - Number(bits)));
    return (Number.parseInt(group, radix) | (2 ** hostBits - 1)).toString(radix);
  });
  expect([network, last.join(separator)].map(isPrivateHost)).toEqual([true, true]);
});

test("a resolved address may name its interface", () => {
  expect(isPrivateHost("fe80::1%eth0")).toBe(true);
});

test.each([
  ...["hooks.example.com", "localhost.example.com", "10.0.example.com", "9.255.255.255", "11.0.0.0", "172.32.0.0"],
  ...["169.253.255.255", "223.255.255.255", "[2600::1]", "[2001:4860::1]", "[64:ff9b::b00:1]"],
])("%s is public", (host) => {
  expect(isPrivate(host)).toBe(false);
});
