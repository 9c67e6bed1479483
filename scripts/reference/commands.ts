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
  const parameters = commands.flatMap(describeParameters);
  const isCommon = (text: string) => parameters.filter((each) => each === text).length > 2;
  const shared = new Set(parameters.filter(isCommon));
  return [
    table(["Command", "Description"], overview),
    "## Shared options and arguments",
    "Several commands accept these, as their usage shows.",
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

/** @param shared - The descriptions of the parameters that the page has already explained. */
function documentCommand(command: PhoebeCommand, shared: ReadonlySet<string>): string[] {
  return [
    `${command.parent?.parent ? "###" : "##"} ${fullName(command)}`,
    sentence(command.description()),
    ["```text", usageOf(command, shared), "```"].join("\n"),
    describeParameters(command)
      .filter((text) => !shared.has(text))
      .join("\n"),
  ];
}

/** Returns the usage with each shared option spelled out, because the section does not list it. */
function usageOf(command: Command, shared: ReadonlySet<string>): string {
  const all = optionsOf(command);
  const words = all
    .filter((option) => shared.has(describeOption(option)))
    .map(({ flags }) => ` [${flags.split(", ").at(-1)}]`);
  if (words.length < all.length) words.push(" [options]");
  return help.commandUsage(command).replace(" [options]", words.join(""));
}

const describeParameters = (command: Command): string[] => [
  ...command.registeredArguments.map(describeArgument),
  ...optionsOf(command).map(describeOption),
];

const describeArgument = (argument: Argument): string =>
  `- ${code(argument.name())}: ${sentence(help.argumentDescription(argument))}`;

const describeOption = (option: Option): string =>
  `- ${code(option.flags)}: ${sentence(help.optionDescription(option))}` +
  (option.mandatory ? " **Required.**" : "");
