/** Full-screen output on stdout, for `--watch`. */
import { writeSync } from 'node:fs'
import { isatty } from 'node:tty'
import { print } from './output.js'
import { displayWidth } from './width.js'

/** Returns `null` if stdout is not a terminal or its size is unknown. */
export function terminalSize(): { readonly columns: number; readonly rows: number } | null {
  if (!isatty(1)) return null
  // Using `process.stdout` is safe here: Node.js reopens a terminal, so other processes' writes are unaffected.
  const { columns, rows } = process.stdout
  return columns > 0 && rows > 0 ? { columns, rows } : null
}

const ENTER = '\x1b[?1049h\x1b[?25l'
const LEAVE = '\x1b[?25h\x1b[?1049l'
const [HOME, CLEAR_LINE, CLEAR_BELOW] = ['\x1b[H', '\x1b[K', '\x1b[J']

/**
 * Draws on the terminal's alternate screen with the cursor hidden, and restores the main screen on exit or suspension.
 */
export class Screen {
  readonly #redraw: () => void
  #isOpen = false

  /** `redraw` is called when the terminal is resized or the process resumes. */
  constructor(redraw: () => void) {
    this.#redraw = redraw
    process.once('exit', () => this.close())
    process.on('SIGWINCH', redraw)
    process.on('SIGTSTP', () => {
      this.close()
      process.kill(process.pid, 'SIGSTOP')
    })
    process.on('SIGCONT', () => {
      this.open()
      this.#redraw()
    })
    this.open()
  }

  open(): void {
    if (this.#isOpen) return
    this.#isOpen = true
    // Write synchronously to preserve ordering. The sequence is too short to block.
    writeSync(1, ENTER)
  }

  close(): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    try {
      writeSync(1, LEAVE)
    } catch {
      // The terminal has closed, so there is nothing to restore.
    }
  }

  /** Overwrites the screen without clearing it, to avoid flicker. Lines that do not fit are replaced by a count. */
  async draw(text: string): Promise<void> {
    const { columns, rows } = terminalSize() ?? { columns: 80, rows: 24 }
    const lines = text.trimEnd().split('\n')
    const height = (count: number) =>
      lines.slice(0, count).reduce((sum, line) => sum + Math.max(1, Math.ceil(displayWidth(line) / columns)), 0)
    const all = lines.map((_, at) => at + 1)
    const fit = height(lines.length) <= rows ? lines.length : all.filter((count) => height(count) < rows).length
    const shown = fit < lines.length ? [...lines.slice(0, fit), `… and ${lines.length - fit} more`] : lines
    // After a full-width line the cursor stays on the last column, so CLEAR_LINE would erase the last character.
    const cleared = shown.map((line) =>
      displayWidth(line) > 0 && displayWidth(line) % columns === 0 ? line : line + CLEAR_LINE,
    )
    if (this.#isOpen) await print(HOME + cleared.join('\n') + CLEAR_BELOW)
  }
}
