import { defineConfig } from "vitest/config";
import { Sequencer } from "./test/support/sequencer.ts";

const units = ["test/unit/**/*.test.ts"];
// Tests that start many processes run after all the others, and those that kill and freeze them at last.
const programs = [
  "test/runtime/**/*.test.ts",
  "test/edge/**/*.test.ts",
  "test/package/**/*.test.ts",
  "test/security/**/*.test.ts",
  "examples/*/test/**/*.test.ts",
];
const processes = ["test/cluster/**/*.test.ts", "test/peer/**/*.test.ts"];

// biome-ignore lint/style/noDefaultExport: vitest reads its configuration from the default export
export default defineConfig({
  test: {
    globalSetup: ["test/support/global-setup.ts"],
    setupFiles: ["test/support/setup.ts"],
    pool: "forks",
    sequence: { sequencer: Sequencer },
    projects: [
      {
        extends: true,
        test: {
          name: "units",
          include: units,
          // Many files are short: with a process each, loading the sources took as long as half of the tests.
          isolate: false,
          testTimeout: 30_000,
          hookTimeout: 30_000,
          maxWorkers: "100%",
          sequence: { groupOrder: 0 },
        },
      },
      {
        extends: true,
        test: {
          name: "plain",
          include: ["test/**/*.test.ts"],
          exclude: [...units, ...programs, ...processes],
          testTimeout: 30_000,
          hookTimeout: 30_000,
          maxWorkers: "100%",
          sequence: { groupOrder: 1 },
        },
      },
      {
        extends: true,
        test: {
          name: "programs",
          include: programs,
          testTimeout: 120_000,
          hookTimeout: 60_000,
          maxWorkers: 2,
          sequence: { groupOrder: 2 },
        },
      },
      {
        extends: true,
        test: {
          name: "processes",
          include: processes,
          testTimeout: 120_000,
          hookTimeout: 60_000,
          // The long ones hold hand-offs to a time, and must have the machine to themselves for that.
          maxWorkers: process.env.AGENTMATIC_TEST_LONG === "1" ? 1 : 2,
          sequence: { groupOrder: 3 },
        },
      },
    ],
  },
});
