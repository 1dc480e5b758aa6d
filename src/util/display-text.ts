import { escapeControls } from './controls.js'
import { redactText } from './redact.js'

/** Masks the passwords of URLs, and makes control characters visible. */
export const displayText = (text: string): string => escapeControls(redactText(text))
