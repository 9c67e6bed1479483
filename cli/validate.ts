/** `phoebe validate`: everything that can be known without Pulumi, credentials and network. */
import { UserError } from "../config/errors.ts";
import { readStack, readStackFile, stackFiles } from "../config/load.ts";
import { root } from "./stack.ts";

export async function validate({ stack }: { stack?: string }): Promise<number> {
  const files = stack ? [`Pulumi.${stack}.yaml`] : [];
  let failed = false;
  for (const file of files.length > 0 ? files : stackFiles(root).values()) {
    try {
      const stack = await readStack(root, file, readStackFile(root, file));
      for (const warning of stack.warnings) console.log(`${file}: warning: ${warning}`);
      console.log(
        `${file}: nothing ${stack.warnings.length > 0 ? "else " : ""}is wrong (${stack.nodes.length} nodes, ${stack.releases.length} releases).`,
      );
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      console.error(`${file}\n${error.message.replace(/^/gm, "  ")}\n`);
      failed = true;
    }
  }
  return failed ? 1 : 0;
}
