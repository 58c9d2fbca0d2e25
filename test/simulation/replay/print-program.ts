/** Shows a program as the code that a user would have written, without the collecting of its values. */
import {
  type Arguments,
  type Block,
  hasId,
  type Join,
  type Program,
  retriesNode,
  type Step,
  sleepMs,
  usesFreeFunction,
} from "./program.ts";

export function printProgram(program: Program): string {
  const options = [program.isStrict && 'replay: "strict"', retriesNode(program.body) && "retryPolicy"].filter(Boolean);
  const body = `async (_, ctx) => ${printBlock(program, program.body, [])}`;
  const settings = `{ ${["checkpointer", ...options].join(", ")} }`;
  const graph =
    program.root === "node" ? `addNode("node", ${body}); // ${settings}` : `entrypoint(${settings}, ${body});`;
  return program.style === "ctx" ? graph : `install();\n${graph}`;
}

/** `indexes` are the variables of the enclosing loops. */
function printBlock(program: Program, block: Block, indexes: readonly string[], last: readonly string[] = []): string {
  const lines = [...block.map((step) => printStep(program, step, indexes)), ...last];
  return lines.length === 0 ? "{}" : `{\n${indent(lines.join("\n"))}\n}`;
}

function printStep(program: Program, step: Step, indexes: readonly string[]): string {
  const print = (block: Block, last?: readonly string[]) => printBlock(program, block, indexes, last);
  if (step.kind === "io") return "await io();";
  if (step.kind === "branches") {
    const branches = step.branches.map((branch) => `(async () => ${print(branch)})(),`);
    return printJoin(step.join, `[\n${indent(branches.join("\n"))}\n]`);
  }
  const printCall = (call: Step) => printStep(program, call, indexes).replace(/^await |;$/g, "");
  if (step.kind === "guard") {
    const clause =
      step.clause === "catch"
        ? `catch (pause) ${print(step.cleanup, ["throw pause;"])}`
        : `finally ${print(step.cleanup)}`;
    return `try ${print(step.body)} ${clause}`;
  }
  if (step.kind === "race") {
    const calls = [printCall(step.winner), 'ctx.waitForSignal("unsent")'];
    const rivals = calls.map((call) => (step.isWrapped ? `(async () => await ${call})()` : call));
    return `await Promise.${step.method}([${(step.isLoserFirst ? rivals.toReversed() : rivals).join(", ")}]);`;
  }
  if (step.kind === "shared") {
    const users = printJoin("all", `[${step.users.map(printCall).join(", ")}]`);
    return `/* Each of the next tasks first awaits: shared ??= ${printCall(step.memoized)} */\n${users}`;
  }
  if (step.kind === "loop") {
    const index = `i${indexes.length}`;
    const range = `[${Array.from({ length: step.count }, (_, each) => each).join(", ")}]`;
    const body = printBlock(program, step.body, [...indexes, index]);
    if (step.join === "sequential") return `for (const ${index} of ${range}) ${body}`;
    return printJoin(step.join, `${range}.map(async (${index}) => ${body})`);
  }
  const id = `\`s${step.site}${indexes.map((index) => `.\${${index}}`).join("")}\``;
  const idOption = hasId(program, step) ? `, { id: ${id} }` : "";
  const isFree = usesFreeFunction(program, step);
  const ctx = isFree ? "getConfig()" : "ctx";
  const printArguments = (args: Arguments) => ({ distinct: id, equal: '"same"', none: "" })[args];
  switch (step.kind) {
    case "throw":
      return `throw new ${step.errorClass}(${id});`;
    case "question":
      return `await ${isFree ? "" : "ctx."}interrupt(${id}${idOption});`;
    case "signal":
      return `await ${isFree ? "" : "ctx."}waitForSignal("s${step.site}"${idOption});`;
    case "sleep":
      return `await ${isFree ? "durableSleep" : "ctx.sleep"}(${sleepMs(step)}${idOption});`;
    case "try":
      return `try ${print(step.body)} catch /* ${step.swallowsPauses ? "also" : "but not"} pauses */ ${print(step.handler)}`;
    case "child":
      return `await ${ctx}.runChild(entrypoint("child-${step.site}", async (_, ctx) => ${print(step.body)}), ${id}${idOption});`;
    case "subgraph":
      return `await ${ctx}.invoke(entrypoint("subgraph", async (_, ctx) => ${print(step.body)}), ${printArguments(step.args) || '""'}${idOption});`;
    case "task": {
      const idField = program.hasIds && `id: ${isFree ? "() => " : ""}${id}`;
      const fields = [`name: "${step.name}"`, idField, step.retriedBy === "task" && "retryPolicy"].filter(Boolean);
      const last = [
        ...(step.isSlow ? ["await io();"] : []),
        ...(step.retriedBy ? ["failOnce();"] : []),
        `return ${id};`,
      ];
      const definition = `{ ${fields.join(", ")} }, async () => ${print(step.body, last)}`;
      const args = printArguments(step.args);
      return isFree ? `await task(${definition})(${args});` : `await ctx.task(${definition}${args && `, ${args}`});`;
    }
  }
}

function printJoin(join: Join, promises: string): string {
  if (join === "all") return `await Promise.all(${promises});`;
  const settled = `await Promise.allSettled(${promises})`;
  return join === "settled" ? `rethrowPauses(${settled});` : `${settled};`;
}

function indent(text: string): string {
  return text.replace(/^/gm, "  ");
}
