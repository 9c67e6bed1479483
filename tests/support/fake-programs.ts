/**
 * Shell scripts that stand in for SOPS and Pulumi. Each fails unless it gets the arguments and the
 * file that the real program would need, so that a test notices a wrong call.
 */
import { quote } from "../../lab/shell.ts";

const orFail = '|| { echo "unexpected call: $*" >&2; exit 1; }';

/** A SOPS that decrypts only the file whose path ends with `file`, and prints `plaintext`. */
export const sopsDecrypting = (file: string, plaintext: string) => `
  case "$*" in "--decrypt "*${quote(file)}) [ -s "$2" ];; *) false;; esac ${orFail}
  printf '%s\\n' ${quote(plaintext)}`;

/** A SOPS whose output is `<recipient>: <input>`. It refuses to read a `.sops.yaml`. */
export const sopsEncrypting = `
  case "$*" in "--config /dev/null encrypt "*"--input-type binary "*) ;; *) false;; esac ${orFail}
  while [ $# -gt 1 ]; do
    case "$1" in --age) recipient=$2;; --output) output=$2;; esac
    shift
  done
  content=$(/bin/cat "$1") && echo "$recipient: $content" > "$output"`;

/** A Pulumi that prints this JSON as the decrypted settings in `Pulumi.home.yaml`. */
export const pulumiShowingConfig = (json: string, stack = "home") => `
  case "$*" in
    "config --json --show-secrets --stack ${stack} --config-file "*"/Pulumi.home.yaml "*) [ -s "$7" ];;
    *) false;;
  esac ${orFail}
  printf %s ${quote(json)}`;
