/** Parses an env file with dotenv, and checks the lines of our settings, since dotenv skips what it does not understand. */
import { parse } from "dotenv";
import { variableNames } from "../../adapters/host/config/setting-names.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { type Assignment, checkForConflicts } from "./conflicting-settings.ts";
import { findIntendedName, resemblesSetting } from "./variable-names.ts";

export interface EnvFile {
  readonly variables: Record<string, string>;
  /** Each starts with its line number, and quotes no value, which may be a secret. */
  readonly problems: readonly string[];
}

/** A line with a lower-case name, such as `tenant=org`, may be an item of these lists instead of a variable. */
const listOfPairs = /_(CLAIMS|ROLES|HOST_REGIONS|ZONES|LABELS)$/;
const usualVariableName = /^([A-Z\d]+|\w*_\w*)$/;

/**
 * Throws `InvalidArgument`, naming `file` and the line, if one of our settings or a part of its value would be dropped, or if a
 * protective setting has two values.
 */
export function parseEnvFile(text: string, file = ".env"): EnvFile {
  const variables = parse(text);
  const lines = text
    .split(/\r\n?|\n/)
    .map((line, index) => ({ line: line.trim(), number: index + 1 }))
    .filter(({ line }) => line !== "" && !line.startsWith("#"));
  const problems: string[] = [];
  const assigned = new Set<string>();
  for (const [index, { line, number }] of lines.entries()) {
    const report = (problem: string) => problems.push(`line ${number}: ${problem}`);
    const refuse = (problem: string) => new AgentmaticError("InvalidArgument", `${file}, line ${number}: ${problem}`);
    const [name, value = ""] = parseLine(line);
    if (name !== undefined && variableNames.includes(name) && name in variables) {
      const dropped = describeDroppedText(line, variables[name]!, lines[index + 1]?.line);
      if (dropped) throw refuse(`${name} ${dropped}`);
      if (listOfPairs.test(name) && assigned.has(name)) report(`this replaces the earlier ${name}; write one list`);
      assigned.add(name);
    } else if (name === undefined || !(name in variables)) {
      const code = line.replace(/\s#.*/, "");
      const ignored = findAssignedSetting(code);
      if (ignored)
        throw refuse(`${ignored} would be ignored; start the line with ${ignored}=, and close earlier quotes`);
      if (resemblesSetting(code)) report("this setting is ignored; write it as NAME=value");
    } else if (resemblesSetting(name)) report(describeUnknownName(name));
    const swallowed = findAssignedSetting(value);
    if (swallowed) report(`${swallowed} is part of the value of ${name}; start a new line`);
  }
  checkForConflicts(listAssignments(text, file));
  return { variables, problems };
}

/** Lists each assignment to one of our settings, including those that a later line overrides. */
export function listAssignments(text: string, file: string): Assignment[] {
  const lines = text.split(/\r\n?|\n/);
  const names = lines.map((line) => parseLine(line.trim())[0]);
  return names.flatMap((name, index) => {
    if (name === undefined || !variableNames.includes(name)) return [];
    // A quoted value may span lines.
    const next = names.indexOf(name, index + 1);
    const value = parse(lines.slice(index, next === -1 ? undefined : next).join("\n"))[name] ?? "";
    return { name, value, location: `${file}, line ${index + 1}` };
  });
}

function parseLine(line: string): readonly [name?: string, value?: string] {
  return Object.entries(parse(line))[0] ?? [];
}

function findAssignedSetting(text: string): string | undefined {
  const [, name = ""] = /(?<![\w{])(AGENTMATIC_\w+)\s*[=:]/.exec(text) ?? [];
  return variableNames.includes(name) ? name : undefined;
}

/** `value` is that of the whole file, where a quoted value may span lines. */
function describeDroppedText(line: string, value: string, nextLine: string | undefined): string | undefined {
  const written = line.slice(line.search(/[=:]/) + 1).trim();
  const quote = /^["'`]/.exec(written)?.[0];
  if (quote && value.includes(quote)) return "has a stray quote; put one pair of quotes around the whole value";
  if (!quote && /^[^#]*[^\s#]#/.test(written))
    return 'would end at its "#"; quote the value, or put a space before a comment';
  const endsOnLaterLine = quote !== undefined && !written.includes(quote, 1);
  if (nextLine === undefined || endsOnLaterLine || !continuesOn(nextLine, line)) return undefined;
  return "seems to continue on the next line; write the value on one line, or move the next line elsewhere";
}

/** A list that wraps would lose its remaining items, such as a tenant restriction. */
function continuesOn(nextLine: string, line: string): boolean {
  if (nextLine.includes("AGENTMATIC_")) return false;
  const [name = "", value = ""] = parseLine(line);
  const [nextName] = parseLine(nextLine);
  if (nextName === undefined || /[,;?&\\]$/.test(value)) return true;
  return listOfPairs.test(name) && !usualVariableName.test(nextName);
}

export function describeUnknownName(name: string): string {
  const intended = findIntendedName(name);
  return `${name} is not a setting and is ignored${intended ? `; did you mean ${intended}?` : ""}`;
}
