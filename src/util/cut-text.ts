/** Cuts text of any size before it is masked, because masking and escaping cost several times its size. */

/** A password that was typed with spaces goes on for at most this long. */
const UNFINISHED_URL = /:\/\/[^@\n]{0,256}$/

/**
 * Keeps the start of `text`. A URL that the cut would split ends at its `://`, since without the `@` its password could
 * not be recognised.
 */
export function cutText(text: string, maxLength: number): string {
  if (text.length <= maxLength) return text
  const head = text.slice(0, maxLength)
  let lastWord = head.length
  while (lastWord > 0 && /\S/.test(head.charAt(lastWord - 1))) lastWord--
  const url = head.indexOf('://', lastWord)
  const kept = url === -1 ? head.replace(UNFINISHED_URL, '://') : head.slice(0, url + '://'.length)
  // A slice would keep the whole text in memory.
  return Buffer.from(`${kept}…`).toString()
}
