// Parses scenario files in etcd's format: commands, a `----` line, the expected output and a blank line.

export interface Command {
  readonly verb: string;
  /** Positional arguments, such as `3` and `foo` in `propose 3 foo`. */
  readonly words: readonly string[];
  /** Named arguments, such as `voters=(1,2) index=2`. Every value is a list. */
  readonly named: ReadonlyMap<string, readonly string[]>;
  /** The lines between this command and the next. */
  readonly input: string;
}

export interface Step {
  /** The step's source text, including the comments and blank lines before it. */
  readonly text: string;
  readonly line: number;
  readonly commands: readonly Command[];
  readonly expected: string;
}

const separator = "----";

/** A line that starts with one of `verbs` is a command. Other lines are input to the previous command. */
export function parseScript(source: string, verbs: ReadonlySet<string>): readonly Step[] {
  const lines = source.split("\n");
  const steps: Step[] = [];
  let begin = 0;
  for (let at = 0; at < lines.length; at++) {
    if (lines[at] !== separator) continue;
    const end = endOfExpected(lines, at + 1);
    const head = lines.slice(begin, at);
    const isWrapped = lines[at + 1] === separator;
    const expected = isWrapped ? lines.slice(at + 2, end - 2) : lines.slice(at + 1, end);
    steps.push({
      text: head.join("\n"),
      line: at + 1,
      commands: parseCommands(head, verbs),
      expected: expected.join("\n"),
    });
    begin = end + 1;
    at = end;
  }
  return steps;
}

/** The expected output ends at a blank line or, if it contains blank lines, at two separators. */
function endOfExpected(lines: readonly string[], from: number): number {
  let at = from;
  if (lines[at] === separator) {
    while (at < lines.length && !(lines[at + 1] === separator && lines[at + 2] === separator)) at++;
    return at + 3;
  }
  while (at < lines.length && lines[at] !== "") at++;
  return at;
}

function parseCommands(lines: readonly string[], verbs: ReadonlySet<string>): readonly Command[] {
  const commands: { verb: string; rest: string; input: string[] }[] = [];
  for (const line of lines) {
    const [, verb = "", rest = ""] = /^([a-z-]+)(.*)$/.exec(line) ?? [];
    const last = commands.at(-1);
    if (line === "" || line.startsWith("#")) continue;
    if (!last || verbs.has(verb)) commands.push({ verb, rest, input: [] });
    else last.input.push(line);
  }
  return commands.map(({ verb, rest, input }) => ({ verb, ...parseArguments(rest), input: input.join("\n") }));
}

function parseArguments(text: string): Pick<Command, "words" | "named"> {
  const words: string[] = [];
  const named = new Map<string, readonly string[]>();
  for (const [, name, list, word] of text.matchAll(/(?:([\w-]+)=)?(?:\(([^)]*)\)|([^\s()]+))/g)) {
    const values = list === undefined ? [word ?? ""] : list.split(/[\s,]+/).filter(Boolean);
    if (name === undefined) words.push(...values);
    else named.set(name, values);
  }
  return { words, named };
}
