/** Runs before each test file: a secret that an earlier file registered could hide a leak. */
import { resetFilter } from "../../lib/util/redact.ts";

resetFilter();
