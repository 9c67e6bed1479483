/** When a rehearsal needs a change. Everything after that check is replaced here. */
import { expect, test, vi } from "vitest";
import { assertChangedSince } from "../../../lab/rehearsal/checkout.ts";
import { readRevisions } from "../../../lab/rehearsal/revision.ts";
import { type DataSource, runRehearsal } from "../../../lab/rehearsal/run.ts";
import { withWorkspace } from "../../../lab/rehearsal/workspace.ts";
import { UserError } from "../../../lib/util/errors.ts";

vi.mock("../../../lab/rehearsal/checkout.ts");
vi.mock("../../../lab/rehearsal/revision.ts");
vi.mock("../../../lab/rehearsal/workspace.ts");

test.each<[DataSource, string]>([
  [{ type: "none" }, "nothing differs"],
  [{ type: "file", path: "backup.db" }, "it goes on"],
])("on a clean checkout, with the data %j, %s", async (data, message) => {
  vi.mocked(withWorkspace).mockImplementation((work) => work());
  vi.mocked(assertChangedSince).mockRejectedValue(new UserError("nothing differs"));
  vi.mocked(readRevisions).mockRejectedValue(new UserError("it goes on"));
  const { signal } = new AbortController();
  const options = { stack: "home", qualifiedName: "home", from: "HEAD", data, signal };
  expect((await runRehearsal(options)).outcome).toMatchObject({ message });
});
