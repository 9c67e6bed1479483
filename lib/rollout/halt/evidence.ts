export { awaitsTests } from "./open-tests.ts";
