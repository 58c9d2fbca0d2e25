import type { Command, CommandFields } from "../graph/command.ts";

/** Thrown to carry a `Command.PARENT` Command out of a subgraph. */
export class ParentCommand {
  readonly fields: CommandFields;

  constructor({ update, goto }: Command) {
    this.fields = { goto, ...(update === undefined ? {} : { update }) };
  }
}
