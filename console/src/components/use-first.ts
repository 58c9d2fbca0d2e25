import { useState } from "react";

/** Keeps the first value that is defined. A form takes its defaults from this, so that a refresh cannot change what the user confirms. */
export function useFirst<Value>(value: Value | undefined): Value | undefined {
  const [first, setFirst] = useState(value);
  if (first === undefined && value !== undefined) setFirst(value);
  return first ?? value;
}
