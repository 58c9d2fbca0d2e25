import { parseEnv } from "node:util";
import { expect, test } from "vitest";
import { parseEnvFile } from "../../../bin/settings/parse-env-file.ts";
import { findIntendedName } from "../../../bin/settings/variable-names.ts";
import { errorWith } from "../../support/error-matchers.ts";

const name = "AGENTMATIC_OUTBOUND_GUARD";
const parseAmongOthers = (line: string) => parseEnvFile(`BEFORE=1\n${line}\nAFTER=2\n`);

test.each([
  `${name}=enforce`,
  `  export ${name} = "enforce" # on`,
  `${name}\u00a0=\u00a0enforce`,
  `${name}: 'enforce'`,
])("honours %j", (line) => {
  expect(parseAmongOthers(line)).toEqual({ variables: { BEFORE: "1", [name]: "enforce", AFTER: "2" }, problems: [] });
});

test.each([
  `${name} hunter2`,
  `${name}\uff1dhunter2`,
  `"${name}": "hunter2",`,
  `setx ${name} hunter2`,
  `${name.toLowerCase()}=hunter2`,
  "AGENTMATIC-OUTBOUND-GUARD=hunter2",
  "AGENTMATIC_OUTBOUND_GAURD=hunter2",
  "AGENTMATC_OUTBOUND_GUARD=hunter2",
  "AGENTMATIC_GUARD=hunter2",
  "OUTBOUND_GUARD=hunter2",
  `OTHER=1 ${name}=hunter2`,
])("reports %j without its value, and keeps the other lines", (line) => {
  const { variables, problems } = parseAmongOthers(line);
  expect(problems).toEqual([expect.stringMatching(/^line 2: /)]);
  expect(problems[0]).not.toContain("hunter2");
  expect(variables).toMatchObject({ BEFORE: "1", AFTER: "2" });
});

test.each([
  [`\u200b${name}=hunter2`, 2],
  [`${name}:hunter2`, 2],
  [`  - ${name}=hunter2`, 2],
  [`SET ${name}=hunter2`, 2],
  [`$env:${name} = "hunter2"`, 2],
  [`OTHER="unclosed\n${name}=hunter2\nLAST=5"`, 3],
  ['AGENTMATIC_OIDC_CLAIMS="roles=groups","tenant=hunter2"', 2],
  ["AGENTMATIC_RESIDENCY='eu' 'hunter2'", 2],
  ['AGENTMATIC_TOKEN="abc"hunter2', 2],
  ['AGENTMATIC_TOKEN="unclosed\nOTHER="hunter2"', 2],
  ["AGENTMATIC_TOKEN=abc#hunter2", 2],
  ["AGENTMATIC_HOST_REGIONS=a.eu=eu#1,hunter2.us=us", 2],
  ['AGENTMATIC_OIDC_CLAIMS="roles=groups"\ntenant=hunter2', 2],
  ["AGENTMATIC_OIDC_CLAIMS=roles=groups,\n  tenant=hunter2", 2],
  ["AGENTMATIC_OIDC_CLAIMS=roles=groups\ntenant=hunter2", 2],
  ["AGENTMATIC_OIDC_CLAIMS=roles=groups, # staff\n\n# customers\ntenant=hunter2", 2],
  ["AGENTMATIC_OIDC_CLAIMS=roles=groups\n  ,tenant=hunter2", 2],
  ['AGENTMATIC_OIDC_CLAIMS="roles=groups",\n"tenant=hunter2"', 2],
  ["AGENTMATIC_OIDC_CLAIMS=\n  roles=groups,\n  tenant=hunter2", 2],
  ["AGENTMATIC_OIDC_ROLES=support=read,\nEU_ADMINS=read+run", 2],
  ["AGENTMATIC_HOST_REGIONS=*.example.com=eu, \\\n  hunter2.example.com=us", 2],
  ["AGENTMATIC_HOST_REGIONS=*.example.com=eu\nhunter2.example.com:443=us", 2],
  ["AGENTMATIC_ZONES=eu=eu-west-1;\nus=hunter2", 2],
  ["AGENTMATIC_RESIDENCY=eu,\nCH", 2],
  ["AGENTMATIC_WORKERS=a:9090,\nagentmatic-worker:9090", 2],
  ["AGENTMATIC_OUTBOUND_GUARD=\n  enforce", 2],
  ["AGENTMATIC_STORE=postgres://db/app\n?sslmode=hunter2", 2],
  ["AGENTMATIC_STORE=postgres://db/app?\nsslmode=hunter2", 2],
  ["AGENTMATIC_ENCRYPTION_KEYS=new:YWI=,\nold:hunter2=", 2],
  ["AGENTMATIC_AUDIT_KEY=YWJj\nhunter2/a==", 2],
])("refuses %j, which would lose text, without quoting it", (text, line) => {
  expect(() => parseAmongOthers(text)).toThrow(errorWith("InvalidArgument"));
  expect(() => parseAmongOthers(text)).toThrow(new RegExp(`^\\.env, line ${line}: (?!.*hunter2).*AGENTMATIC_`));
});

test.each([
  ['AGENTMATIC_OIDC_CLAIMS="roles=groups,\n  tenant=org"', "roles=groups,\n  tenant=org"],
  ["AGENTMATIC_HOST_REGIONS=a.eu=eu\nOPENAI_API_KEY=x", "a.eu=eu"],
  ["AGENTMATIC_HOST_REGIONS=a.eu=eu\nhttp_proxy=http://proxy:3128", "a.eu=eu"],
  ["AGENTMATIC_HOST_REGIONS=a.eu=eu,\nAGENTMATIC_LOG=info", "a.eu=eu,"],
  ["AGENTMATIC_REGION=eu-west-1 # Dublin\nport=3000\n[database]", "eu-west-1"],
  // biome-ignore lint/suspicious/noTemplateCurlyInString: a shell's reference to a variable
  ["AGENTMATIC_STORE=memory:\nCOPY=${AGENTMATIC_STORE:-none}", "memory:"],
  ["AGENTMATIC_WEBHOOK_SECRET=whsec_YWJ+\napiKey=x", "whsec_YWJ+"],
  ['AGENTMATIC_TOKEN="a#b" # c\nOTHER="a","b"\nwrapped', "a#b"],
])("still accepts %j, which loses nothing of ours", (text, value) => {
  expect(parseAmongOthers(text)).toMatchObject({ variables: { [text.split("=")[0]!]: value }, problems: [] });
});

test("reports a list that replaces an earlier one", () => {
  const text = "AGENTMATIC_OIDC_CLAIMS=tenant=org\nAGENTMATIC_OIDC_CLAIMS=roles=groups\n";
  expect(parseEnvFile(text).problems).toEqual([expect.stringMatching(/^line 2: /)]);
});

test("reads well-formed lines as Node does, and reports none", () => {
  const lines = [
    ...["", "# comment", `# ${name}=off`, "EMPTY=", "A=a b # c", "B='#b'", 'C="c\\nd"', "D=`d`", "export E=e=f"],
    ...['PEM="one\nF=two\n# three"', "URL=postgres://u:p@h/db?a=b", 'JSON={"a": 1}', "REGION=eu", "A=again"],
  ];
  for (const first of lines) {
    for (const second of lines) {
      const text = `${first}\n${second}\n`;
      expect(parseEnvFile(text), text).toEqual({ variables: { ...parseEnv(text) }, problems: [] });
    }
  }
});

test("takes none of the variables that Kubernetes derives from our services for a typo", () => {
  const names = ["AGENTMATIC", "AGENTMATIC_WORKER", "AGENTMATIC_SERVER"].flatMap((service) =>
    ["PORT", "SERVICE_HOST", "SERVICE_PORT", "PORT_9090_TCP"].map((suffix) => `${service}_${suffix}`),
  );
  expect(names.filter(findIntendedName)).toEqual([]);
});
