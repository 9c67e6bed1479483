/** Documents the `phoebe` command from its help. */
import { type Argument, type Command, Help, type Option } from "commander";
import type { PhoebeCommand } from "../../cli/command.ts";
import { code, sentence, table } from "./markdown.ts";

const help = new Help();

/** Returns the Markdown blocks of an overview, the shared options, and each command. */
export function documentCommands(program: PhoebeCommand): string[] {
  const commands = commandsOf(program);
  const overview = subcommandsOf(program).map((command) => [
    `[${code(command.name())}](#${fullName(command).replaceAll(" ", "-")})`,
    sentence(help.subcommandDescription(command)),
  ]);
  const options = commands.flatMap(optionsOf).map(describeOption);
  const isCommon = (option: string) => options.filter((each) => each === option).length > 2;
  const shared = new Set(options.filter(isCommon));
  return [
    table(["Command", "Description"], overview),
    "## Shared options",
    "Several commands accept these options, as their usage shows.",
    [...shared].join("\n"),
    ...commands.flatMap((command) => documentCommand(command, shared)),
  ];
}

const subcommandsOf = (command: Command) => help.visibleCommands(command) as PhoebeCommand[];

/** Returns the visible commands below a command, each followed by its own subcommands. */
const commandsOf = (command: PhoebeCommand): PhoebeCommand[] =>
  subcommandsOf(command).flatMap((each) => [each, ...commandsOf(each)]);

const optionsOf = ({ options }: Command): Option[] => options.filter(({ hidden }) => !hidden);

const fullName = (command: Command): string =>
  command.parent ? `${fullName(command.parent)} ${command.name()}` : command.name();

/** @param shared - The descriptions of the options that the page has already explained. */
function documentCommand(command: PhoebeCommand, shared: ReadonlySet<string>): string[] {
  const isShared = (option: Option) => shared.has(describeOption(option));
  const ownOptions = optionsOf(command).filter((option) => !isShared(option));
  const options = [
    ...optionsOf(command)
      .filter(isShared)
      .map(({ flags }) => `[${flags.split(", ").at(-1)}]`),
    ...(ownOptions.length > 0 ? ["[options]"] : []),
  ];
  const usage = help.commandUsage(command).replace("[options]", options.join(" "));
  return [
    `${command.parent?.parent ? "###" : "##"} ${fullName(command)}`,
    sentence(command.description()),
    ["```text", usage.replace(/ +/g, " ").trim(), "```"].join("\n"),
    [...command.registeredArguments.map(describeArgument), ...ownOptions.map(describeOption)].join(
      "\n",
    ),
  ];
}

const describeArgument = (argument: Argument): string =>
  `- ${code(argument.name())}: ${sentence(help.argumentDescription(argument))}`;

const describeOption = (option: Option): string =>
  `- ${code(option.flags)}: ${sentence(help.optionDescription(option))}` +
  (option.mandatory ? " **Required.**" : "");
