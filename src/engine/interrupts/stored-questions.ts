/** Indexes what earlier executions stored about each interrupt, so that a replay can recognize it. */
import {
  type QuestionSignature,
  readInterrupts,
  readResumeValues,
  type StoredInterrupt,
} from "../../storage/checkpoint/decode-stored-interrupts.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";

export interface StoredQuestion {
  readonly signature?: QuestionSignature | undefined;
  /** Present if the task's last execution stopped at this interrupt. */
  readonly open?: StoredInterrupt;
}

export function indexQuestions(questions: Map<string, StoredQuestion>, writes: readonly TaskWrites[]): void {
  for (const write of writes) {
    if (write.kind === "interrupt")
      for (const open of readInterrupts(write)) questions.set(open.id, { signature: open.signature, open });
    else if (write.kind === "resume")
      for (const { id, signature } of readResumeValues(write))
        for (const member of [id, ...(signature?.raceMembers ?? [])]) {
          const known = questions.get(member);
          if (!known?.open && !known?.signature) questions.set(member, { signature });
        }
  }
}
