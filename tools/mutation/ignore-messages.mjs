/** A Stryker plugin that leaves the text of messages alone. Strings without a space, such as `'held'`, are mutated. */
import { declareValuePlugin, PluginKind } from '@stryker-mutator/api/plugin'

function shouldIgnore(path) {
  // A message's embedded expressions are part of its text.
  const texts = path.isTemplateLiteral() ? path.node.quasis.map(({ value }) => value.raw) : []
  if (path.isStringLiteral()) texts.push(path.node.value)
  return texts.some((text) => text.includes(' ')) ? 'The text of a message' : undefined
}

export const strykerPlugins = [declareValuePlugin(PluginKind.Ignore, 'messages', { shouldIgnore })]
