export type { PostgresSaverOptions } from "./options.ts";
export { PostgresSaver } from "./saver.ts";
