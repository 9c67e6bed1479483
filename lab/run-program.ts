/**
 * The script that Pulumi's language host starts in a lab (`PULUMI_LANGUAGE_NODEJS_RUN_PATH`).
 * The project's own program may create real machines, so it runs only if `LAB_PROGRAM` names it.
 */
import { packageScript } from "../lib/util/paths.ts";
import { requirePackage } from "./project.ts";

// The host passes flags, followed by the program.
process.argv[process.argv.length - 1] = process.env.LAB_PROGRAM || packageScript("lab/program.ts");
requirePackage("@pulumi/pulumi/cmd/run/index.js");
