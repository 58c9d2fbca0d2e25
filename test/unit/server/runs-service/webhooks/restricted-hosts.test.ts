/** The webhook address check as a pure function: nothing here resolves a name or opens a connection. */
import { expect, test } from "vitest";
import {
  isRestrictedHost,
  isRestrictedTarget,
} from "../../../../../src/server/runs-service/webhooks/restricted-hosts.ts";

test.each([
  "169.254.169.254",
  "169.254.170.2",
  "169.254.169.254.",
  "2852039166",
  "0xa9fea9fe",
  "0251.0376.0251.0376",
  "169.254.43518",
  "%31%36%39.254.0.1",
  "１６９.２５４.0.1",
  "[::ffff:169.254.169.254]",
  "::ffff:a9fe:0",
  "::169.254.0.1",
  "64:ff9b::a9fe:a9fe",
  "2002:a9fe:a9fe::",
  "[FE80::1]",
  "fe80::1%eth0",
  "febf::1",
  "fd00:0ec2:0:0:0:0:0:254",
  "fd20:ce::254",
  "100.100.100.200",
  "::ffff:100.100.100.200",
  "168.63.129.16",
  "Metadata.Google.Internal.",
  "instance-data.ec2.internal",
])("%s is restricted", (host) => {
  expect(isRestrictedHost(host)).toBe(true);
});

test.each([
  "hooks.example.com",
  "metadata.example.com",
  "169.254.example.com",
  "169.253.255.255",
  "169.255.0.0",
  "10.0.0.1",
  "localhost",
  "::1",
  "fe8::1",
  "fec0::1",
  "2001:db8::a9fe:a9fe",
])("%s is allowed", (host) => {
  expect(isRestrictedHost(host)).toBe(false);
});

test("one restricted address among a name's addresses restricts it, unless the host is listed", () => {
  const url = new URL("http://hooks.example.com/done");
  expect(isRestrictedTarget(url, ["192.0.2.1"])).toBe(false);
  expect(isRestrictedTarget(url, ["192.0.2.1", "fe80::1"])).toBe(true);
  expect(isRestrictedTarget(url, ["fe80::1"], ["hooks.example.com"])).toBe(false);
  expect(isRestrictedTarget(new URL("http://169.254.0.1:81"), [], ["169.254.0.1:82"])).toBe(true);
});
