/** Paths of the test certificates, which are described in test/fixtures/tls. */
import { join } from "node:path";

const folder = join(import.meta.dirname, "..", "..", "fixtures", "tls");
const pair = (name: string) => ({ cert: join(folder, `${name}.crt`), key: join(folder, `${name}.key`) });

export const certificate = {
  /** The CA that signed `worker`, `renewed` and `client`. */
  authority: join(folder, "authority.crt"),
  /** For localhost, worker.internal and 127.0.0.1; the subject is "worker". */
  worker: pair("worker"),
  renewed: pair("renewed"),
  client: pair("client"),
  selfSigned: pair("server"),
  /**
   * The CA that signed `eu` and `us`. Both cover localhost and 127.0.0.1, and attest eu-west-1 and us-east-1
   * respectively.
   */
  places: join(folder, "places.crt"),
  eu: pair("eu"),
  us: pair("us"),
  /** Its names contain commas, so they look like additional names in a comma-separated list. */
  forged: join(folder, "forged.crt"),
};
