import { type Document, type Node, Scalar, type ScalarTag } from "yaml";

/**
 * The dialect of kubectl, Helm and Flux: YAML 1.1, except that 12:30 and 2026-01-02 are strings.
 *
 * @see https://github.com/kubernetes-sigs/yaml
 */
export const kubernetesTags: (ScalarTag | "null" | "bool")[] = [
  "null",
  "bool",
  {
    tag: "tag:yaml.org,2002:bool",
    default: true,
    test: /^([yYnN]|[yY]es|YES|[nN]o|NO|[oO]n|ON|[oO]ff|OFF)$/,
    resolve: (text) => /^(y|on)/i.test(text),
  },
  {
    tag: "tag:yaml.org,2002:int",
    default: true,
    test: /^[-+]?[\d.]/,
    resolve(text, onError) {
      const [, sign, digits = ""] = /^([-+]?)(.*)$/.exec(text.replaceAll("_", "")) ?? [];
      const value = Number(digits.replace(/^0(?=[0-7]+$)/, "0o"));
      if (!Number.isFinite(value)) return text;
      // Pulumi passes all numbers as 64-bit floats.
      if (/^\d+$/.test(digits) && !Number.isSafeInteger(value))
        onError("this integer is too large and would be rounded; quote it");
      return sign === "-" ? 0 - value : value;
    },
  },
  {
    tag: "tag:yaml.org,2002:merge",
    default: "key",
    test: /^<<$/,
    // In Go, a merge overrides the keys that precede `<<`. The `yaml` package would keep them.
    resolve: () =>
      Object.assign(new Scalar(Symbol("<<")), {
        addToJSMap: ({ doc }: { doc: Document }, map: object, value: Node) => {
          Object.assign(map, ...[value.toJS(doc)].flat().reverse());
        },
      }),
  },
];
