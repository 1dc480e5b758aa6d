import { type CommandSpec, HELP as HELP_OPTION } from './spec.js'

/** Builds the `help` command from the names of the other commands. */
export const helpSpec = (names: readonly string[]): CommandSpec => ({
  name: 'help',
  usage: 'holdfast help [command]',
  summary: 'show options, exit codes and examples',
  positionals: ['command'],
  required: 0,
  choice: names,
  wraps: false,
  options: [HELP_OPTION],
  notes: ['Equivalent to holdfast <command> --help. For the full manual, run man holdfast.'],
  examples: [
    ['holdfast help', 'list the commands'],
    ['holdfast help run', 'show help for run'],
  ],
})
