import { redactText } from '../util/redact.js'
import { escapeControls } from './controls.js'

/** Masks the passwords of URLs, and makes control characters visible. */
export const displayText = (text: string): string => escapeControls(redactText(text))
