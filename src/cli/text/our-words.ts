/** @deprecated Messages are already in the CLI's style; see `message-style.ts`. */
export const inOurWords = (message: string): string => message
