/** A parameter that follows `&` in a URL without `?` becomes part of the port or of the database's name. */
export const hasStrayParameter = (text: string): boolean => /^[^?]*&[\w-]+=[^@]*$/.test(text)

export const STRAY_PARAMETER_ADVICE = "write ? instead of & before the URL's first parameter"
