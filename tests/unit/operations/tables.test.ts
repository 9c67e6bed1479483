import { expect, test } from "vitest";
import { memberProblems, membersBy } from "../../../operations/etcd.ts";
import { readTable, type Talos } from "../../../operations/talos.ts";

const status = (id: string, leader: string, errors = "") =>
  `NODE       MEMBER             DB SIZE   IN USE            LEADER             RAFT INDEX   LEARNER   PROTOCOL   STORAGE   ERRORS
10.0.0.1   ${id}   2.4 MB    1.1 MB (45.95%)   ${leader}   93           false     3.6.8      3.6.0     ${errors}
`;

test("a table's cells are found by their column, since they may be empty or hold spaces", () => {
  expect(readTable(status("25b7f0d2f5f1f2a1", "25b7f0d2f5f1f2a1"))).toEqual([
    expect.objectContaining({ "IN USE": "1.1 MB (45.95%)", ERRORS: "", LEARNER: "false" }),
  ]);
});

test("what is wrong with etcd's members", async () => {
  const members = `NODE       ID                 HOSTNAME   PEER URLS               CLIENT URLS             LEARNER
10.0.0.1   aaaaaaaaaaaaaaaa   c1         https://10.0.0.1:2380   https://10.0.0.1:2379   false
10.0.0.1   bbbbbbbbbbbbbbbb   c2         https://10.0.0.2:2380   https://10.0.0.2:2379   false
10.0.0.1   cccccccccccccccc   c3         https://10.0.0.3:2380   https://10.0.0.3:2379   true
`;
  const answers: Record<string, string> = {
    "10.0.0.1": status("aaaaaaaaaaaaaaaa", "aaaaaaaaaaaaaaaa"),
    "10.0.0.2": status("bbbbbbbbbbbbbbbb", "aaaaaaaaaaaaaaaa", "NOSPACE"),
    "10.0.0.3": status("cccccccccccccccc", "aaaaaaaaaaaaaaaa"),
  };
  const call = async (address: string, args: string[]) =>
    args[1] === "members" ? members : (answers[address] ?? "");
  const talos = { call } as unknown as Talos;
  expect(await memberProblems(talos, await membersBy(talos, "10.0.0.1"), "10.0.0.1")).toEqual([
    "c2 (10.0.0.2) says: NOSPACE",
    "c3 (10.0.0.3) is still a learner",
  ]);
});
