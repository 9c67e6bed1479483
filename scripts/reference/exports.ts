/** Documents the package's exports from their declarations and doc comments. */
import {
  type Declaration,
  getCombinedModifierFlags,
  isClassDeclaration,
  isConstructorDeclaration,
  isFunctionDeclaration,
  isInterfaceDeclaration,
  isTypeAliasDeclaration,
  ModifierFlags,
  type Node,
} from "@typescript/native/ast";
import { type Checker, SymbolFlags, type Symbol as TsSymbol } from "@typescript/native/sync";
import { packageEntry, withProject } from "../compiler.ts";
import { code, sentence, table } from "./markdown.ts";

/**
 * Returns a section of Markdown blocks for each export, in alphabetical order.
 *
 * @throws If an export or one of its public members has no doc comment.
 */
export function documentExports(): string[] {
  return withProject({}, ({ program, checker }) => {
    const entry = checker.getSymbolAtLocation(program.getSourceFile(packageEntry) as Node);
    return checker
      .getExportsOfModule(entry as TsSymbol)
      .map((symbol) =>
        symbol.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol,
      )
      .toSorted((a, b) => a.name.localeCompare(b.name, "en"))
      .flatMap((symbol) => [
        `## ${symbol.name}`,
        code(signatureOf(declarationOf(symbol))),
        ...describe(checker, symbol),
        ...describeMembers(checker, symbol),
      ]);
  });
}

const declarationOf = (symbol: TsSymbol) => symbol.declarations[0]?.resolve() as Declaration;

const oneLine = (text: string) => text.replace(/\s+/g, " ").trim();

/** Returns a declaration as it is written, without its body. */
function signatureOf(node: Node): string {
  if (isInterfaceDeclaration(node)) return `interface ${node.name.text}`;
  if (isTypeAliasDeclaration(node))
    return `type ${node.name.text} = ${oneLine(node.type.getText())}`;
  if (isFunctionDeclaration(node))
    return `${node.name?.text}(${listParameters(node.parameters)}): ${node.type?.getText()}`;
  if (!isClassDeclaration(node)) throw new Error(`Cannot document this export: ${node.getText()}`);
  const parameters = node.members.find(isConstructorDeclaration)?.parameters ?? [];
  return `new ${node.name?.text}(${listParameters(parameters)})`;
}

const listParameters = (parameters: readonly Node[]) =>
  parameters.map((parameter) => oneLine(parameter.getText())).join(", ");

/** Returns the paragraphs of a doc comment, followed by its tags. */
function describe(checker: Checker, symbol: TsSymbol): string[] {
  const comment = symbol.getDocumentationComment(checker);
  if (!comment) throw new Error(`${symbol.name} is public, and needs a doc comment.`);
  return [sentence(comment), ...describeTags(checker, symbol)];
}

/** Leaves out `@example`, which is a fragment. The guides have examples that are type-checked. */
function describeTags(checker: Checker, symbol: TsSymbol): string[] {
  return symbol
    .getJsDocTags(checker)
    .filter(({ name }) => name !== "example")
    .map(({ name, text = "" }) => {
      const line = oneLine(text);
      if (name === "param") return sentence(line.replace(/^(\w+) (- )?/, "`$1`: "));
      return sentence(`${name} ${line.replace(/^\{(.+?)\}/, "`$1`:")}`);
    });
}

/** Describes the constructor, and the public members that are not inherited. */
function describeMembers(checker: Checker, owner: TsSymbol): string[] {
  const members = [...owner.getMembers().values()];
  const constructors = members.filter((member) => isConstructorDeclaration(declarationOf(member)));
  const rows = members
    .filter((member) => !constructors.includes(member) && isPublic(checker, member))
    .map((member) => {
      const type = checker.typeToString(checker.getTypeOfSymbol(member));
      return [code(member.name), code(type), oneLine(describe(checker, member).join(" "))];
    });
  return [
    ...constructors.flatMap((member) => describeTags(checker, member)),
    table(["Member", "Type", "Description"], rows),
  ];
}

function isPublic(checker: Checker, member: TsSymbol): boolean {
  const modifiers = getCombinedModifierFlags(declarationOf(member));
  if (modifiers & ModifierFlags.NonPublicAccessibilityModifier) return false;
  if (member.name.includes("#")) return false;
  return !member.getJsDocTags(checker).some(({ name }) => name === "internal");
}
