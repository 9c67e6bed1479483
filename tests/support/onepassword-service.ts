/**
 * A stand-in for 1Password's service, with invented keys. It has just enough of the protocol for the
 * real SDK to sign in, store and resolve. It replaces `fetch`, because the SDK only connects to
 * 1Password's own domains.
 */
import * as crypto from "node:crypto";

const encode = (data: Buffer | string) => Buffer.from(data).toString("base64url");
const decode = (text: string) => Buffer.from(text, "base64url");
const hash = (...parts: (Buffer | string)[]) =>
  crypto.hash("sha256", Buffer.concat(parts.map((part) => Buffer.from(part))), "buffer");

/** Returns an ID in 1Password's form: 128 bits in base32. */
function idOf(name: string): string {
  const digits = [...hash(name)].map((byte) => "abcdefghijklmnopqrstuvwxyz234567"[byte % 32]);
  return `${digits.slice(0, 25).join("")}a`;
}

const keyOf = (kid: string, secret = hash(kid)) => ({
  alg: "A256GCM",
  ext: true,
  k: encode(secret),
  key_ops: ["encrypt", "decrypt"],
  kty: "oct",
  kid,
});
type Key = ReturnType<typeof keyOf>;

function seal({ k, kid }: Key, value: unknown) {
  const iv = crypto.randomBytes(12);
  const cipher = crypto.createCipheriv("aes-256-gcm", decode(k), iv);
  const parts = [cipher.update(JSON.stringify(value)), cipher.final(), cipher.getAuthTag()];
  const data = encode(Buffer.concat(parts));
  return { kid, enc: "A256GCM", cty: "b5+jwk+json", iv: encode(iv), data };
}

function unseal({ k }: Key, { iv, data }: { iv: string; data: string }) {
  const cipher = crypto.createDecipheriv("aes-256-gcm", decode(k), decode(iv));
  return JSON.parse(cipher.update(decode(data).subarray(0, -16)).toString());
}

const toNumber = (bytes: Buffer) => BigInt(`0x${bytes.toString("hex")}`);
const toBytes = (number: bigint, size = Math.ceil(number.toString(16).length / 2)) =>
  Buffer.from(number.toString(16).padStart(size * 2, "0"), "hex");

// The login is SRP with the 4096-bit group, and the single letters are those of RFC 5054.
const N = toNumber(crypto.getDiffieHellman("modp16").getPrime());
const power = (base: bigint, exponent: bigint): bigint =>
  exponent === 0n ? 1n : (power((base * base) % N, exponent / 2n) * base ** (exponent % 2n)) % N;
const [g, x, b] = [5n, hash("x"), toNumber(hash("b"))];
const v = power(g, toNumber(x));
const B = (toNumber(hash(toBytes(N), toBytes(g, 512))) * v + power(g, b)) % N;

function sessionKeyFor(A: bigint) {
  const u = toNumber(hash(toBytes(A, 512), toBytes(B, 512)));
  return hash(power(A * power(v, u), b).toString(16));
}

const salt = encode(hash("salt").subarray(0, 16));
const userAuth = { method: "SRPg-4096", alg: "PBES2g-HS256", iterations: 650_000, salt };

/** The content of {@link token}. */
export const account = {
  signInAddress: "example.1password.com",
  email: "nobody@example.org",
  secretKey: "A3-AAAAAA-AAAAAA-AAAAA-AAAAA-AAAAA-AAAAA",
  srpX: x.toString("hex"),
  muk: keyOf("mp"),
  userAuth,
  throttleSecret: { seed: "1".repeat(64), uuid: "A".repeat(26) },
  deviceUuid: idOf("device"),
};

/** The service account token that the stand-in accepts. */
export const token = `ops_${encode(JSON.stringify(account))}`;

const [userUuid, keysetId] = [idOf("user").toUpperCase(), idOf("keyset")];
const times = { createdAt: "2026-01-01T00:00:00Z", updatedAt: "2026-01-01T00:00:00Z" };
const rsa = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });

function describeKeyset() {
  const ec = crypto.generateKeyPairSync("ec", { namedCurve: "P-256" });
  const jwk = (key: crypto.KeyObject, alg: string, use: string) => ({
    ...key.export({ format: "jwk" }),
    alg,
    ext: true,
    key_ops: [use],
    kid: keysetId,
  });
  const key = keyOf(keysetId);
  return {
    uuid: keysetId,
    sn: 1,
    encryptedBy: "mp",
    encSymKey: {
      ...seal(account.muk, key),
      alg: userAuth.alg,
      p2c: userAuth.iterations,
      p2s: salt,
    },
    encPriKey: seal(key, jwk(rsa.privateKey, "RSA-OAEP", "decrypt")),
    pubKey: jwk(rsa.publicKey, "RSA-OAEP", "encrypt"),
    encSPriKey: seal(key, jwk(ec.privateKey, "ES256", "sign")),
    spubKey: jwk(ec.publicKey, "ES256", "verify"),
  };
}

interface Item {
  readonly uuid: string;
}

interface Vault {
  readonly uuid: string;
  readonly name: string;
  readonly key: Key;
  readonly items: Item[];
}

/** The parts of a reference, with its value. */
type Field = Record<"vault" | "item" | "section" | "title" | "value", string>;

const asStored = <T extends Item>(item: T) => ({
  ...times,
  ...item,
  itemVersion: 1,
  changerUuid: userUuid,
});

function createVault(name: string, fields: readonly Field[]): Vault {
  const key = keyOf(idOf(`key ${name}`));
  const items = [...Map.groupBy(fields, ({ item }) => item)].map(([title, ofItem]) => {
    const sections = [...Map.groupBy(ofItem, ({ section }) => section)].map(
      ([section, members]) => ({
        name: section ? idOf(section) : "add more",
        title: section,
        fields: members.map((field) => ({
          k: "concealed",
          n: idOf(section + field.title),
          t: field.title,
          v: field.value,
        })),
      }),
    );
    return asStored({
      uuid: idOf(`${name}/${title}`),
      templateUuid: "003",
      trashed: "N",
      encryptedBy: key.kid,
      encOverview: seal(key, { title }),
      encDetails: seal(key, { notesPlain: "", sections }),
    });
  });
  return { uuid: idOf(name), name, key, items };
}

function describeVault({ uuid, name, key, items }: Vault) {
  const data = encode(crypto.publicEncrypt(rsa.publicKey, Buffer.from(JSON.stringify(key))));
  const access = {
    vaultUuid: uuid,
    accessorType: "user",
    accessorUuid: userUuid,
    acl: 15730674,
    accessVersion: 1,
    leaseTimeout: 0,
    vaultKeySN: 1,
    encryptedBy: keysetId,
    encVaultKey: { kid: keysetId, enc: "RSA-OAEP", cty: "b5+jwk+json", data },
  };
  return {
    uuid,
    type: "U",
    ...times,
    attrVersion: 1,
    contentVersion: 1,
    accessorsVersion: 1,
    activeItemCount: items.length,
    clientAccess: 2 ** 32 - 1,
    encAttrs: seal(key, { uuid, name, type: "U", desc: "", avatar: "" }),
    access: [access],
    combinedAccess: access,
  };
}

/** The fields of the requests that follow the login. */
interface Body {
  readonly itemUuids?: string[];
  readonly items?: Item[];
}

function answerForVault(vault: Vault, method: string, path: string, body: Body) {
  const { items } = vault;
  if (path.endsWith(vault.uuid)) return describeVault(vault);
  if (path.endsWith("/overviews"))
    return { contentVersion: 1, batchComplete: true, items, deletedItemUuids: [] };
  if (path.endsWith("/batch"))
    return {
      contentVersion: 1,
      items: body.itemUuids?.map((id) => items.find(({ uuid }) => uuid === id)),
    };
  if (method !== "PATCH")
    return { contentVersion: 1, item: items.find(({ uuid }) => path.includes(uuid)) };

  const added = (body.items ?? (body as Item[])).map(asStored);
  items.push(...added);
  const updatedItems = Object.fromEntries(added.map(({ uuid }) => [uuid, 1]));
  return { contentVersion: 2, updatedItems, failedItems: {} };
}

/** The service, for one login at a time. */
export class OnePasswordService {
  readonly vaults: readonly Vault[];
  /** How often a client has signed in. */
  logins = 0;
  /** Answers the requests whose path has this ending, instead of the service. */
  fault?: { readonly ending: string; readonly answer: () => Promise<Response> };
  #clientKey = 0n;
  #sessionKey = hash();

  /** @param values - By `op://` reference. */
  constructor(values: Record<string, string>) {
    const fields = Object.entries(values).map(([reference, value]): Field => {
      const [vault = "", item = "", ...rest] = reference.split("/").slice(2);
      return { vault, item, section: rest.at(-2) ?? "", title: rest.at(-1) ?? "", value };
    });
    this.vaults = [...Map.groupBy(fields, ({ vault }) => vault)].map((each) =>
      createVault(...each),
    );
  }

  /** Takes the place of the global `fetch`. */
  readonly fetch: typeof fetch = async (input, init) => {
    const request = new Request(input, init);
    const { hostname, pathname } = new URL(request.url);
    if (hostname !== account.signInAddress) throw new TypeError("fetch failed");
    const response =
      this.fault && pathname.endsWith(this.fault.ending)
        ? await this.fault.answer()
        : Response.json(this.#answer(request.method, pathname, await request.text()));
    return Object.defineProperty(response, "url", { value: request.url });
  };

  #answer(method: string, path: string, text: string): object {
    const body = JSON.parse(text || "{}");
    const sessionID = idOf("session").toUpperCase();
    if (path.endsWith("/auth/start")) {
      this.logins++;
      return {
        status: "ok",
        sessionID,
        accountKeyFormat: "A3",
        accountKeyUuid: "AAAAAA",
        userAuth,
      };
    }
    if (body.userA) {
      this.#clientKey = BigInt(`0x${body.userA}`);
      this.#sessionKey = sessionKeyFor(this.#clientKey);
      return { userB: B.toString(16) };
    }
    const secret = this.#sessionKey;
    if (body.clientVerifyHash) {
      const proof = hash(toBytes(this.#clientKey), decode(body.clientVerifyHash), secret);
      return { serverVerifyHash: encode(proof) };
    }
    const key = keyOf(sessionID, secret);
    return seal(key, this.#answerSignedIn(method, path, body.iv ? unseal(key, body) : body));
  }

  #answerSignedIn(method: string, path: string, body: Body): object {
    if (path.endsWith("/auth/complete"))
      return { accountUuid: idOf("account").toUpperCase(), userUuid };
    if (path.endsWith("/keysets")) return { keysets: [describeKeyset()], version: 1 };
    if (path.endsWith("/vaults")) return this.vaults.map(describeVault);
    const vault = this.vaults.find(({ uuid }) => path.includes(uuid));
    if (!vault) throw new Error(`The stand-in for 1Password lacks ${method} ${path}`);
    return answerForVault(vault, method, path, body);
  }
}

/** Returns the variables that sign another Node.js process in to a service with these values. */
export function onePasswordEnvironment(values: Record<string, string>) {
  const code = `import { OnePasswordService } from "${import.meta.url}";
    globalThis.fetch = new OnePasswordService(${JSON.stringify(values)}).fetch;`;
  return {
    OP_SERVICE_ACCOUNT_TOKEN: token,
    NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(code)}`,
  };
}
