/** Makes text safe to display: no passwords, and no characters that could corrupt a terminal or forge a line. */

import { escapeControls } from '../../util/controls.js'
import { findCredentials, redactText } from '../../util/redact.js'

/** The credentials in the arguments, as typed and as messages quote them. `redactText` misses those with spaces. */
const TYPED_CREDENTIALS = process.argv
  .flatMap((argument) => findCredentials(argument) ?? [])
  .filter((credentials) => /\s/.test(credentials))
  .flatMap((credentials) => [credentials, JSON.stringify(credentials).slice(1, -1)])

/** Keeps the characters that delimit shell words, so that masking cannot change how a suggested command is quoted. */
const mask = (credentials: string): string =>
  credentials.includes("'") ? credentials.replace(/[^'\\$\s:/@]+/g, '***') : '://***@'

export const maskPasswords = (text: string): string =>
  redactText(TYPED_CREDENTIALS.reduce((rest, each) => rest.replaceAll(each, () => mask(each)), text))

/** Every message, table cell and status line passes through this function. */
export const printable = (text: string): string => escapeControls(maskPasswords(text))
