/**
 * Holds a tool's context in the second argument of an AI SDK tool's `execute`. The symbol is registered globally because a tool's module
 * may use another copy of this package.
 */
export const toolContextKey: unique symbol = Symbol.for("agentmatic.toolContext");
