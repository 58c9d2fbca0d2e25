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

test("a resolved address may name its interface", () => {
  expect(isPrivateHost("fe80::1%eth0")).toBe(true);
});

test.each([
  ...["hooks.example.com", "localhost.example.com", "10.0.example.com", "9.255.255.255", "11.0.0.0", "172.32.0.0"],
  ...["169.253.255.255", "223.255.255.255", "[2600::1]", "[2001:4860::1]", "[64:ff9b::b00:1]"],
])("%s is public", (host) => {
  expect(isPrivate(host)).toBe(false);
});
