/**
 * The names of plain Kubernetes objects in the baseline and in messages:
 * `<kind>[.<group>]/[<namespace>/]<name>`.
 */

/** Whether a name is an object's. A release's name begins with a namespace, which is no kind. */
export const isObjectName = (name: string): boolean => /^[^/]*[A-Z.]/.test(name);

/** Whether a name is that of a Deployment, a StatefulSet or a DaemonSet. */
export const isWorkloadName = (name: string): boolean =>
  /^(Deployment|StatefulSet|DaemonSet)\.apps\//.test(name);

/** The parts of an object's name. The core API's `group` is empty. */
interface ObjectName {
  readonly kind: string;
  readonly group: string;
  readonly namespace?: string;
  readonly name: string;
}

export function parseObjectName(text: string): ObjectName {
  const [type = "", ...path] = text.split("/");
  const [kind = "", ...group] = type.split(".");
  return { kind, group: group.join("."), namespace: path.at(-2), name: path.at(-1) ?? "" };
}
