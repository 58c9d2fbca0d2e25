/** Reads the store's region from a variable of its own, because other clients of a shared URL reject our parameters. */
import { invalid } from "../../../src/errors.ts";
import { readEnvironmentVariable } from "../../../src/util/optional-runtime-apis.ts";
import { isRegionName, isSameRegion } from "../../../src/util/region-names.ts";
import { unquote } from "./unquote-setting.ts";

const storeRegionVariable = "AGENTMATIC_STORE_REGION";

/**
 * Returns the saver option for AGENTMATIC_STORE_REGION, if that is set.
 *
 * @throws `InvalidArgument` if it is no region name, or differs from the region in `url` or from the `region` option.
 */
export function storeRegionOption(url = "", option?: string): { region?: string } {
  const region = unquote(readEnvironmentVariable(storeRegionVariable) ?? "");
  if (region === "") return {};
  if (!isRegionName(region)) throw invalid(storeRegionVariable, "must be a region name, such as eu-west-1");
  const query = new URLSearchParams(/\?([^?#]*)(#.*)?$/.exec(unquote(url))?.[1]);
  const other = (option ?? query.get("agentmatic_region") ?? query.get("region"))?.trim();
  if (other && !isSameRegion(other, region)) {
    throw invalid(
      storeRegionVariable,
      `is "${region}", but the store's URL or options say "${other}"; set the region in one place`,
    );
  }
  return { region };
}
