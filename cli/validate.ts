/** `npm run validate`: everything that can be known without Pulumi, credentials and network. */
import { relative, resolve } from "node:path";
import { Command } from "commander";
import { UserError } from "../config/errors.ts";
import { readStack, readStackFile, stackFiles } from "../config/load.ts";
import { command, root } from "./stack.ts";

await new Command("npm run validate --")
  .description(
    "Checks stack files with the patches, schematics, secrets files and apps that they name. Asks nobody; changes nothing.",
  )
  .argument("[stacks...]", "stacks, or their files; all of the project, if none is named")
  .action((named: string[]) =>
    command(async () => {
      const files = named.map((name) =>
        name.endsWith(".yaml")
          ? relative(root, resolve(process.env.INIT_CWD ?? "", name))
          : `Pulumi.${name}.yaml`,
      );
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
    }),
  )
  .parseAsync();
