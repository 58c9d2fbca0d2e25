import { apiPage } from "./api-page.ts";
import { cliPage } from "./cli-page.ts";
import { errorsPage } from "./errors-page.ts";
import { httpPage } from "./http-page.ts";
import { limitsPage } from "./limits-page.ts";
import { metricsPage } from "./metrics-page.ts";
import { openApiDocument } from "./openapi-document.ts";
import { optionsPage } from "./options-page.ts";
import { SourceTypes } from "./source-types.ts";

/** Returns the contents of the generated files in docs/reference, by file name. */
export function generateReference(): Record<string, string> {
  const types = new SourceTypes();
  try {
    return {
      "api.md": apiPage(types),
      "cli.md": cliPage(),
      "errors.md": errorsPage(),
      "http.md": httpPage(),
      "limits.md": limitsPage(),
      "metrics.md": metricsPage(),
      "options.md": optionsPage(types),
      "openapi.json": `${JSON.stringify(openApiDocument(types), null, 2)}\n`,
    };
  } finally {
    types.close();
  }
}
