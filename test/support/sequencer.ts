/** Without times of an earlier run vitest begins with the largest files: a short one that takes long then ends its group alone. */
import { BaseSequencer, type TestSpecification } from "vitest/node";

const early = ["test/peer/chaos.test.ts", "test/langgraph/validation-s3.test.ts"];

const groupOf = ({ project }: TestSpecification) => project.config.sequence.groupOrder;
const rankOf = ({ moduleId }: TestSpecification) => (early.some((file) => moduleId.endsWith(file)) ? 0 : 1);

export class Sequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return (await super.sort(files)).sort((a, b) => groupOf(a) - groupOf(b) || rankOf(a) - rankOf(b));
  }
}
