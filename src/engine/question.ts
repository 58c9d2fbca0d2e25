/** A task's question, and those of conditional edges that no answer could come back to: of an input, and of an edit. */
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../errors.ts";
import { GraphInterrupt, type InterruptOptions } from "../graph/context.ts";
import { type Plan, START } from "../graph/plan.ts";
import { isStandardSchema } from "../graph/schema.ts";
import { interruptId } from "./answers.ts";
import { checkedAnswer } from "./refused.ts";

export interface Asker {
  /** The task's id in the first try of what called its graph. */
  readonly firstId: string;
  readonly taskId: string;
  readonly node: string;
  /** Of the question, among the task's. */
  readonly index: number;
}

const names: OptionNames<InterruptOptions<unknown>> = { schema: true, responseSchema: true };

/** Throws `GraphInterrupt` where there is none yet, and calls `heard` where there is one, be it refused. */
export function answerTo<Answer>(
  { firstId, taskId, node, index }: Asker,
  value: unknown,
  options: InterruptOptions<Answer> | undefined,
  answers: ReadonlyMap<string, unknown>,
  heard: () => void,
): Answer {
  if (options) checkNames("interrupt: ", options, names);
  const schema = options?.schema ?? options?.responseSchema;
  if (schema !== undefined && !isStandardSchema(schema)) {
    throw invalid("interrupt: schema", "must be a Standard Schema; what clients are to see belongs into the question");
  }
  const first = interruptId(firstId, index);
  // What was answered in an earlier try is not asked again.
  const id = answers.has(first) ? first : interruptId(taskId, index);
  if (!answers.has(id)) throw new GraphInterrupt([{ id, value, node, ...(schema ? { checked: true } : {}) }]);
  heard();
  return schema ? checkedAnswer<Answer>(id, answers.get(id), schema) : (answers.get(id) as Answer);
}

/** What a run ends with that a question of conditional edges has left. */
export function unanswerable(plan: Plan, thrown: GraphInterrupt): AgentmaticError {
  const node = thrown.interrupts[0]?.node ?? START;
  const why =
    node === START
      ? "and an input is stored once they have answered; ask in a node, whose edges then lead on by the answer"
      : "and an edit waits for no answer; edit as another node";
  const text = `graph "${plan.name}", node "${node}": its conditional edges asked a question, ${why}`;
  return new AgentmaticError("Unsupported", text, { cause: thrown, details: { node } });
}
