/** Applies `user: null` to a submission, which would otherwise get the user of the run that makes it. */

import { AgentmaticError } from "../../errors.ts";
import { ownerOf, tenantOf } from "../owner.ts";
import { type AmbientRun, ambientRun, withAmbientRun } from "./ambient-run.ts";

/** Calls `submit` with options whose `user` is not null. If an inherited user conflicts with a stored run, the error names the fix. */
export async function submitWithUserOption<Options extends { readonly user?: string | null | undefined }, Result>(
  options: Options,
  submit: (options: Omit<Options, "user"> & { user?: string }) => Promise<Result>,
): Promise<Result> {
  const parent = ambientRun();
  const { user, ...rest } = options;
  if (user === null) return await (parent ? withAmbientRun(withoutUser(parent), () => submit(rest)) : submit(rest));
  try {
    return await submit(user === undefined ? rest : { ...rest, user });
  } catch (thrown) {
    if (user !== undefined || !AgentmaticError.is(thrown, "AlreadyExists") || thrown.details.field !== "runId")
      throw thrown;
    if (!(await parent?.resolveOwner())?.user) throw thrown;
    const text = `${thrown.message} This call has the user of the run that makes it. For a run that a tenant's users share, pass user: null in every submit().`;
    throw new AgentmaticError("AlreadyExists", text, { details: thrown.details });
  }
}

function withoutUser(run: AmbientRun): AmbientRun {
  const resolveOwner = async () => ownerOf({ tenant: tenantOf(await run.resolveOwner()) });
  return Object.create(run, { resolveOwner: { value: resolveOwner } });
}
