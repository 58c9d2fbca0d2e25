/** Files, variables and flags mean the same whichever editor or shell wrote them. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, it, vi } from "vitest";
import { tokenFileAccess } from "../../adapters/host/auth/port-authentication.ts";
import { readPem } from "../../adapters/host/auth/tls.ts";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { node } from "../../adapters/node/runtime.ts";
import { parseJson } from "../../bin/commands/cluster/json-arguments.ts";
import { credentials } from "../../bin/commands/cluster/server-connection.ts";
import { readProjectConfig } from "../../bin/langgraph-json/project-config.ts";
import { loadEnvFiles } from "../../bin/loader/env-files.ts";
import { jwtFrom, regionTokenFrom } from "../../bin/settings/auth-options.ts";
import { parseEnvFile } from "../../bin/settings/parse-env-file.ts";
import { labelsFrom, parseFlags } from "../../bin/worker-cli/flags.ts";
import { silentLogger } from "../../src/ports.ts";
import { parseTokens } from "../../src/run/auth/bearer-tokens.ts";
import { parseRecord } from "../../src/storage/transfer/export/json-lines.ts";
import { certificate } from "../support/network/tls.ts";

const folder = mkdtempSync(join(tmpdir(), "agentmatic-text-"));
afterAll(() => rmSync(folder, { recursive: true }));
afterEach(() => vi.unstubAllEnvs());

const flags = (...args: string[]) => parseFlags(args, "0", () => {})!;
const tokens = "#old revoked-0123456789 read\napp current-0123456789 read # support\n";
const crlf = (text: string) => text.replaceAll("\n", "\r\n");
const textVariants: Record<string, (text: string) => string> = {
  CRLF: crlf,
  CR: (text) => text.replaceAll("\n", "\r"),
  "a BOM": (text) => `\uFEFF${text}`,
  padding: (text) => `\n  ${text.replaceAll("\n", " \t\n  ")}\n`,
};
const utf16 = (text: string) => Buffer.from(`\uFEFF${crlf(text)}`, "utf16le");

describe.each(Object.entries(textVariants))("a file with %s", (name, encode) => {
  function write(text: string): string {
    writeFileSync(join(folder, name), encode(text));
    return join(folder, name);
  }

  it("keeps a commented-out token invalid", () => {
    const access = tokenFileAccess(write(tokens), silentLogger);
    const use = (token: string) => access(new Headers({ authorization: `Bearer ${token}` }));
    expect(use("current-0123456789")).toEqual({ subject: "app", actions: ["read"] });
    expect(() => use("revoked-0123456789")).toThrow(expect.objectContaining({ code: "Unauthenticated" }));
  });

  it("holds the same variables and JSON", () => {
    const { variables } = parseEnvFile(readTextFile(write("AGENTMATIC_REGION=eu-west-1\nNAME=Zoë\n")));
    expect(variables).toEqual({ AGENTMATIC_REGION: "eu-west-1", NAME: "Zoë" });
    expect(parseJson("--input", `@${write('{\n"id": 7\n}\n')}`)).toEqual({ id: 7 });
  });

  it("holds the same certificate, key set or region token", () => {
    const ca = readFileSync(certificate.authority, "utf8");
    expect(readPem({ ca: write(ca) })).toEqual({ ca });
    const jwt = jwtFrom(flags("--jwt-keys", write('{"keys":[]}\n'), "--jwt-issuer", "i", "--jwt-audience", "a"));
    expect(jwt?.keys).toEqual({ keys: [] });
    expect(regionTokenFrom(flags("--region-token", write("a.b.c\n")))?.()).toBe("a.b.c");
  });
});

describe.each(
  Object.entries({
    "UTF-16LE": utf16("A=1\n"),
    "UTF-16BE": utf16("A=1\n").swap16(),
    "a line that PowerShell appended": Buffer.concat([Buffer.from("A=1\n"), Buffer.from("B=2\r\n", "utf16le")]),
    "Windows-1252": Buffer.from("A=M\xfcller\n", "latin1"),
  }),
)("a file in %s", (_, bytes) => {
  it.each<[string, (path: string) => unknown]>([
    ["--tokens", (path) => tokenFileAccess(path, silentLogger)],
    ["a certificate", (path) => readPem({ ca: path })],
    ["--jwt-keys", (path) => jwtFrom(flags("--jwt-keys", path, "--jwt-issuer", "i", "--jwt-audience", "a"))],
    ["--region-token", (path) => regionTokenFrom(flags("--region-token", path))],
    ["--input", (path) => parseJson("--input", `@${path}`)],
    ["--env-file", (path) => loadEnvFiles([path], { dotEnv: false })],
    ["langgraph.json", readProjectConfig],
  ])("is refused as %s, with its name and the cause", (_, read) => {
    const path = join(folder, "saved");
    writeFileSync(path, bytes);
    expect(() => read(path)).toThrow(`${path} is not in UTF-8`);
  });
});

describe.each(Object.entries(textVariants))("text with %s", (_, encode) => {
  it("holds the same tokens or export line", () => {
    expect(parseTokens(encode(tokens))).toEqual([{ subject: "app", token: "current-0123456789", actions: ["read"] }]);
    expect(parseRecord(encode('{"type":"end","commits":1}\n'), 1)).toEqual({ type: "end", commits: 1 });
  });

  it("is trimmed in variables and flags", () => {
    vi.stubEnv("AGENTMATIC_TOKEN", encode("token\n"));
    vi.stubEnv("AGENTMATIC_LABELS", encode("zone=a, disk=ssd\n"));
    expect([credentials().token, node.env.AGENTMATIC_TOKEN]).toEqual(["token", "token"]);
    expect(labelsFrom(node.env)).toEqual({ zone: "a", disk: "ssd" });
    const parsed = flags("--slots", encode("4\n"), "--peers", encode("a:1, b:1\n"));
    expect(parsed).toMatchObject({ slots: 4, peers: ["a:1", "b:1"] });
  });
});
