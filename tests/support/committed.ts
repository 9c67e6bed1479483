import type { RepositoryTexts } from "../../lib/config/secrets/repository-texts.ts";

/** A repository that has committed every text, so that only the other rules hide one. */
export const committed: { readonly repository: RepositoryTexts } = {
  repository: { isCommitted: () => true, isInWorkingTree: () => true },
};
