/** The variables that holdfast, pg and the AWS SDK read, and their usual relatives. */
const SECRET_NAME = /^HOLDFAST_(?:STORE|OWNER)$|PASSWORD|SECRET|TOKEN/

/** The store's URL can also come from a variable of the user's own, as in `--store "$DATABASE_URL"`. */
const mayBeSecret = (name: string, value = ''): boolean => SECRET_NAME.test(name) || value.includes('://')

/** Returns the environment for a helper process, which never connects to the store and can outlive holdfast. */
export const withoutSecrets = (env: NodeJS.ProcessEnv): NodeJS.ProcessEnv =>
  Object.fromEntries(Object.entries(env).filter(([name, value]) => !mayBeSecret(name, value)))
