/** Turns doc comments into text for the reference. */

export const COLUMNS = 80

/** Returns a doc comment as Markdown, without its examples. */
export const proseOf = (comment: string): string =>
  comment
    .replace(/^\/\*\*|\*\/$/g, '')
    .replace(/^ *\* ?/gm, '')
    .trim()
    .replace(/@example[\s\S]*?(?=^@|(?![\s\S]))/gm, '')
    .replace(/\{@link ([^}]+)\}/g, '`$1`')
    .replace(/^@throws/m, '\nThrows:\n@throws')
    .replace(/^@throws (?:\{([^}]+)\})?/gm, (_, type?: string) => `- ${type ? `\`${type}\`` : ''}`)
    .replace(/^@param (\w+)/gm, '\n`$1`:')
    .replace(/^@returns/gm, '\nReturns:')
    .replace(/(`[^`]*`)|</g, (_, code?: string) => code ?? '&lt;')
    .replace(/\n{3,}/g, '\n\n')
    .trim()

/** Wraps the doc comments that stay in a code block, such as those on the variants of a union. */
export const wrapComments = (code: string): string =>
  code.replace(/^( *)(\/\*\*[\s\S]*?\*\/)$/gm, (_, indent: string, comment: string) => {
    const prefix = `${indent}// `
    const line = new RegExp(`\\S.{0,${COLUMNS - prefix.length - 1}}(?= |$)|\\S+`, 'g')
    const text = proseOf(comment).replaceAll('&lt;', '<').replace(/\s+/g, ' ')
    return (text.match(line) ?? []).map((each) => prefix + each).join('\n')
  })
