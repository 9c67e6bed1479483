/** Gets each answer from an option, a prompt or a default. */
import { multiselect, select, text } from "@clack/prompts";
import { ErrorCollector } from "../../lib/util/config-error.ts";
import { UserError } from "../../lib/util/errors.ts";
import { escapeControls } from "../../lib/util/redact.ts";
import { answerTo, canPrompt } from "../prompt.ts";

/** A question. Prompt answers use the syntax of its option, so that one parser checks both. */
export interface Question<T> {
  readonly message: string;
  /** The option that answers it, such as `--vip <address>`. */
  readonly option: string;
  /** The option's value. If there is one, the user is not asked. */
  readonly given: string | undefined;
  /** Preselected on a terminal, and used as the answer without one. */
  readonly suggested?: string;
  /** Offered as a list instead of a text field. Multiple answers are joined by commas. */
  readonly choices?: {
    readonly pick: "one" | "many";
    readonly options: { value: string; label: string }[];
  };
  /** @throws {UserError} If the answer is invalid. */
  readonly parse: (answer: string) => T;
}

/** Asks questions. Without a terminal it collects all missing and invalid answers. */
export class Interview {
  readonly #errors = new ErrorCollector();

  /** Returns `undefined` for a missing or invalid answer, which {@link finish} then reports. */
  async ask<T>(question: Question<T>): Promise<T | undefined> {
    if (question.given === undefined && canPrompt()) {
      this.#errors.throwIfAny();
      const answer = await answerTo(() => prompt(question));
      return question.parse([answer].flat().join(",").trim());
    }
    return this.#errors.collect(() => {
      const answer = question.given ?? question.suggested;
      if (answer === undefined)
        throw new UserError(`${question.message}\n  Add ${question.option}`);
      return question.parse(answer);
    });
  }

  /** @throws {UserError} Lists all missing and invalid answers. */
  finish(): void {
    this.#errors.throwIfAny();
  }
}

function prompt(question: Question<unknown>) {
  const { choices, parse } = question;
  // Machines in maintenance mode supply texts such as the model of a disk.
  const message = escapeControls(question.message);
  const suggested = question.suggested && escapeControls(question.suggested);
  const options = (choices?.options ?? []).map(({ value, label }) => ({
    value,
    label: escapeControls(label),
  }));
  const common = { message, output: process.stderr };
  if (choices?.pick === "one") return select({ ...common, options, initialValue: suggested });
  if (choices?.pick === "many")
    return multiselect({
      ...common,
      options,
      initialValues: suggested?.split(","),
    });

  const validate = (answer: string | undefined) => {
    try {
      parse((answer || suggested || "").trim());
      return undefined;
    } catch (error) {
      if (error instanceof UserError) return error.message;
      throw error;
    }
  };
  // Unlike the selection prompts, clack's text prompt does not indent continuation lines.
  const indented = message.replaceAll("\n", "\n   ");
  return text({
    ...common,
    message: indented,
    placeholder: suggested,
    defaultValue: suggested,
    validate,
  });
}
