import { hideWarnings } from "../../src/run/globals/hide-warnings.ts";
import { readProperty } from "../../src/util/read-property.ts";

const code = "MODULE_TYPELESS_PACKAGE_JSON";
let isHidden = false;

/**
 * Node advises adding `"type": "module"` to a package.json without a `type`, once in every process. That would break the
 * project's CommonJS files, and the modules load either way. The filter stays in place for imports during a run.
 */
export function hideTypelessPackageWarning(): void {
  if (isHidden || "Deno" in globalThis) return;
  isHidden = true;
  hideWarnings((_warning, options, positionalCode) => (positionalCode ?? readProperty(options, "code")) === code);
}
