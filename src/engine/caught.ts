/**
 * Durable calls that failed. Whoever caught that and went on has to go the same way when it runs again, or its later calls would
 * be given each other's results: so a failure is stored like a result, and is taken back where it has ended its caller's try
 * (docs/decisions/0006).
 */
import { decodeValue, encodeValue } from "../checkpoint/codec.ts";
import { AgentmaticError, type ErrorValue, errorValue, fromErrorValue } from "../errors.ts";
import { property } from "../policy/thrown.ts";

/** One try of a node, of a call or of a tool. */
export interface Catcher {
  /** Calls, graphs and questions that it has begun. */
  readonly begun: number;
}

interface Failure {
  readonly thrown: unknown;
  /** Of its catcher, by then. */
  readonly begun: number;
  /** Lets the call be made again. */
  readonly takeBack: () => Promise<void>;
}

/** Null once a try has failed. */
const failures: WeakMap<Catcher, Failure[] | null> = new WeakMap();

/** False where the try has failed already, so that nobody is left to catch it. */
export function noteFailure(catcher: Catcher, thrown: unknown, takeBack: Failure["takeBack"]): boolean {
  const known = failures.get(catcher);
  if (known === null) return false;
  const failure = { thrown, begun: catcher.begun, takeBack };
  if (known) known.push(failure);
  else failures.set(catcher, [failure]);
  return true;
}

/** The try has failed by `thrown`. The next one makes the calls again that it tells of, and those that nothing has followed. */
export async function takeBackFailures(catcher: Catcher, thrown: unknown): Promise<void> {
  const known = failures.get(catcher);
  failures.set(catcher, null);
  if (!known) return;
  const causes = causesOf(thrown);
  const open = known.filter((failure) => failure.begun === catcher.begun || causes.has(failure.thrown));
  await Promise.all(open.map(({ takeBack }) => takeBack()));
}

/** Twice the calls that a task may make. */
const causesMax = 20_000;

function causesOf(thrown: unknown): ReadonlySet<unknown> {
  const causes = new Set([thrown]);
  for (const one of causes) {
    if (causes.size > causesMax) break;
    const errors = property(one, "errors");
    causes.add(property(one, "cause"));
    if (Array.isArray(errors)) for (const error of errors) causes.add(error);
  }
  return causes;
}

export interface CallFailure {
  readonly name: string;
  readonly thrown: unknown;
}

type Stored = CallFailure | { readonly name: string; readonly own: ErrorValue };

/** Never throws. Of an error only the plain fields are kept: in the others clients have sockets, and requests with their keys. */
export function encodeFailure({ name, thrown }: CallFailure): Uint8Array {
  try {
    if (AgentmaticError.is(thrown)) return encodeValue({ name, own: errorValue(thrown) });
    if (!(thrown instanceof Error)) return encodeValue({ name, thrown });
    const plain = Object.entries(thrown).filter(([, value]) => Object(value) !== value);
    const error = Object.assign(new Error(thrown.message), { name: thrown.name }, Object.fromEntries(plain));
    return encodeValue({ name, thrown: error });
  } catch {
    return encodeValue({ name, thrown: new Error(`what task "${name}" threw could not be stored`) });
  }
}

export function decodeFailure(data: Uint8Array): CallFailure {
  const stored = decodeValue(data) as Stored;
  return "own" in stored ? { name: stored.name, thrown: fromErrorValue(stored.own) } : stored;
}
