/** Writes a statement's parameters into its text, for the calls that cannot pass them separately. */
import type { Statement } from './statement.js'

const inline = ({ strings, params }: Statement, literal: (value: string) => string): string =>
  strings.reduce((all, next, index) => all + literal(params[index - 1]) + next)

const escaped = (character: string): string => `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`

/**
 * Escapes ASCII punctuation, so that the text contains neither a quote nor an ORM's placeholder. No setting changes the
 * meaning of `E''`. Other characters stay as they are, so that the server converts them as it would a parameter, and
 * stores the same bytes in every encoding.
 */
export const inlinePostgres = (statement: Statement): string =>
  inline(statement, (value) => `E'${value.replace(/[^\w\u0080-\uffff-]/g, escaped)}'`)

/** Needs no escaping, because on MySQL every parameter of the guard's statements is an integer or hexadecimal text. */
export const inlineMysql = (statement: Statement): string => inline(statement, (value) => `'${value}'`)
