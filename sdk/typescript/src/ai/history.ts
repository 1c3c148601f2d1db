// What the message history of the AI SDK says about a run: its pauses, the application's answers and its scope.
import { randomUUID } from "node:crypto";

export const partsOf = (messages: any[]): any[] => messages.flatMap((message) => message.content);

const questionsIn = (messages: any[]) => partsOf(messages).filter((part) => part.type === "tool-approval-request" && !part.isAutomatic);

const isAnswered = (question: any, approved: boolean, messages: any[]) =>
  partsOf(messages).some((part) => part.approvalId === question.approvalId && part.approved === approved);

/** Reports whether the run begins with the application's approval of a call. */
export const isResumed = (toolCallId: string, messages: any[]) =>
  questionsIn(messages).some((question) => question.toolCallId === toolCallId && isAnswered(question, true, messages.slice(-1)));

export const hasRejection = (messages: any[]) => questionsIn(messages).some((question) => isAnswered(question, false, messages));

/** Returns the calls that the application has rejected since the model's last response. */
export function latestRejections(messages: any[]): { question: any; call: any; scope: string }[] {
  const end = messages.findLastIndex(({ role }) => role === "assistant") + 1;
  const paused = messages.slice(0, end);
  const rejected = questionsIn(paused).filter((question) => isAnswered(question, false, messages.slice(end)));

  return rejected.flatMap((question) => {
    const call = partsOf(paused).findLast((part) => part.type === "tool-call" && part.toolCallId === question.toolCallId);
    return call ? [{ question, call, scope: scopeOf(paused) }] : [];
  });
}

// The AI SDK names no run, and a model's call IDs repeat, so a run's scope is random. It is written at the end of a
// pause's reason, because that is the only text of ours that the history takes to another process.

export const withScope = (reason: string, scope: string) => (scope ? `${reason} (run ${scope})` : reason);

const scopeIn = (reason?: string) => reason?.match(/ \(run (\S+)\)$/)?.[1];

/** The scopes of runs that have not paused, by the array of messages, which the AI SDK creates for each step. */
const newScopes = new WeakMap<object, string>();

/** Returns the scope of the run that began with the user's last message. */
export function scopeOf(messages: any[]): string {
  const questions = questionsIn(messages.slice(messages.findLastIndex(({ role }) => role === "user") + 1));
  if (questions.length === 0) return newScopes.getOrInsertComputed(messages, () => randomUUID());

  const written = questions.map(({ reason }) => scopeIn(reason)).find(Boolean);
  if (written) return written;

  // A run that 0.1.0 paused has no scope. Otherwise only the application has asked so far, under a random ID.
  return questions.some(({ reason }) => reason?.includes("`bizra approve")) ? "" : questions[0].approvalId;
}
