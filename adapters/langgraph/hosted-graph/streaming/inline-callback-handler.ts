import { BaseCallbackHandler, type CallbackHandlerMethods } from "@langchain/core/callbacks/base";

/**
 * A handler for model and tool calls that LangChain awaits, since queued callbacks could arrive after the run's last
 * commit. Given plain methods instead, LangChain defines a new class for every chunk, which took a fifth of a worker's time.
 */
export class InlineCallbackHandler extends BaseCallbackHandler {
  readonly name: string;

  constructor(name: string, methods: CallbackHandlerMethods) {
    super({ _awaitHandler: true, ignoreChain: !methods.handleChainStart });
    this.name = name;
    Object.assign(this, methods);
  }

  override copy(): this {
    return this;
  }
}
