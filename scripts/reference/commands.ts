/** Documents the `phoebe` command from its help. */
import { type Command, Help, type Option } from "commander";
import { type PhoebeCommand, stackDescription } from "../../cli/command.ts";
import { code, sentence, table } from "./markdown.ts";

const help = new Help();

const fullName = (command: Command): string =>
  command.parent ? `${fullName(command.parent)} ${command.name()}` : command.name();

/** Whether this is the usual `--stack`, which the page's introduction describes once. */
const isUsualStackOption = ({ description }: Option) => description === stackDescription;

function usageOf(command: Command): string {
  const usage = help.commandUsage(command);
  if (!command.options.some(isUsualStackOption)) return usage;
  return usage.replace("[options]", "[--stack <name>] [options]");
}

/** Returns Markdown blocks for a command and, recursively, its visible subcommands. */
export function documentCommand(command: PhoebeCommand): string[] {
  const subcommands = help.visibleCommands(command) as PhoebeCommand[];
  const overview = subcommands.map((subcommand) => [
    `[${code(subcommand.name())}](#${fullName(subcommand).replaceAll(" ", "-")})`,
    sentence(help.subcommandDescription(subcommand)),
  ]);

  return [
    `${command.parent?.parent ? "###" : "##"} ${fullName(command)}`,
    sentence(command.description()),
    ["```text", usageOf(command), "```"].join("\n"),
    // Below the top level, a summary would only repeat the section that follows.
    table(["Command", "Description"], command.parent ? [] : overview),
    table(["Argument or option", "Description"], parameterRows(command)),
    ["```sh", ...command.examples, "```"].join("\n"),
    ...subcommands.flatMap(documentCommand),
  ];
}

function parameterRows({ registeredArguments, options }: Command): string[][] {
  const argumentRows = registeredArguments.map((argument) => [
    code(argument.name()),
    sentence(help.argumentDescription(argument)),
  ]);
  const optionRows = options
    .filter((option) => !option.hidden && !isUsualStackOption(option))
    .map((option) => [
      code(option.flags),
      sentence(help.optionDescription(option)) + (option.mandatory ? " **Required.**" : ""),
    ]);
  return [...argumentRows, ...optionRows];
}
