import { type CommandSpec, HELP } from './spec.js'

export const SHELLS = ['bash', 'zsh', 'fish'] as const

export const COMPLETION: CommandSpec = {
  name: 'completion',
  usage: `holdfast completion ${SHELLS.join('|')}`,
  summary: 'print a shell completion script',
  positionals: ['shell'],
  required: 1,
  choice: SHELLS,
  wraps: false,
  options: [HELP],
  notes: ['Completes commands, options, file names, and the keys held in the selected store.'],
  examples: [
    ['holdfast completion bash', 'in ~/.bashrc: eval "$(holdfast completion bash)"'],
    ['holdfast completion zsh', 'in ~/.zshrc, after compinit: eval "$(holdfast completion zsh)"'],
    ['holdfast completion fish', 'once: holdfast completion fish >~/.config/fish/completions/holdfast.fish'],
  ],
}
