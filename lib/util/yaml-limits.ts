/** Limits the depth and the size of a YAML document, which aliases can expand without bounds. */
import {
  type Alias,
  type Document,
  isAlias,
  isCollection,
  isNode,
  isPair,
  isScalar,
  Lexer,
  type Node,
} from "yaml";
import { formatMebibytes, inputLimits, type YamlLimit } from "./input-limits.ts";

const maxDepth = inputLimits.depth;
const tooDeep = `is nested too deeply: the limit is ${maxDepth} levels`;

/** Says why a text is too large to be parsed, if it is. That takes little time and no memory. */
export function findExcess(text: string, { bytes, tokens }: YamlLimit): string | undefined {
  if (Buffer.byteLength(text) > bytes) return `is larger than ${formatMebibytes(bytes)}`;
  if (text.length <= tokens / 2) return undefined;
  let count = 0;
  for (const _ of new Lexer().lex(text))
    if (++count > tokens) return `has more than ${tokens.toLocaleString("en")} YAML tokens`;
  return undefined;
}

/** The levels of nesting, and the nodes and characters, of a value with its aliases expanded. */
interface Extent {
  readonly depth: number;
  readonly size: number;
}

/**
 * Refuses a document whose value other code could not walk: one that contains itself, or that is
 * very deep or large once its aliases are expanded.
 *
 * @param budget - How much aliases may still add to the file. It is reduced.
 */
export function assertFiniteTree(
  document: Document,
  budget: { size: number; aliases: number },
  refuse: (detail: string, node?: Node) => Error,
): void {
  /** An anchor has no extent until its node ends. */
  const anchors = new Map<string, { node: Node; extent?: Extent }>();

  function expand(alias: Alias, level: number): Extent {
    const anchor = anchors.get(alias.source);
    if (!anchor) throw refuse("has an undefined alias", alias);
    if (!anchor.extent) throw refuse("has an alias inside the value that it refers to", alias);
    if (level + anchor.extent.depth > maxDepth) throw refuse(tooDeep, alias);
    budget.size -= anchor.extent.size;
    if (budget.size < 0 || --budget.aliases < 0) throw refuse("has too many aliases", alias);
    return anchor.extent;
  }

  function childrenOf(item: unknown): unknown[] {
    if (!isPair(item)) return [item];
    const key = isAlias(item.key) ? anchors.get(item.key.source)?.node : item.key;
    // These keys would change how JavaScript treats the mapping itself.
    if (isScalar(key) && (key.value === "toString" || key.value === "__proto__"))
      throw refuse(`has the key ${key.value}, which is not supported`, key);
    return [item.key, item.value];
  }

  function measure(node: unknown, level: number): Extent {
    if (!isNode(node)) return { depth: 0, size: 1 };
    if (isAlias(node)) return expand(node, level);
    if (level > maxDepth) throw refuse(tooDeep, node);
    const anchor: { node: Node; extent?: Extent } = { node };
    if (node.anchor) anchors.set(node.anchor, anchor);

    const items: unknown[] = isCollection(node) ? node.items : [];
    const children = items.flatMap(childrenOf).map((child) => measure(child, level + 1));
    const ownSize = 1 + (isScalar(node) ? (node.source?.length ?? 0) : 0);
    anchor.extent = {
      depth: 1 + children.reduce((deepest, { depth }) => Math.max(deepest, depth), 0),
      size: children.reduce((sum, { size }) => sum + size, ownSize),
    };
    return anchor.extent;
  }

  measure(document.contents, 0);
}
