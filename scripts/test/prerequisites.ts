/** The servers and tools that the tiers beyond `npm test` need, and the commands that install them. */
import { existsSync, readdirSync } from 'node:fs'
import { delimiter, join, resolve } from 'node:path'
import {
  hasPinnedPackages,
  isInstalled,
  TOOLCHAINS,
  TOOLS_DIRECTORY,
  type Toolchain,
} from '../../test/support/host/toolchains.js'

/** Debian packages, with the commands or files that show that they are installed. */
const DEBIAN_PACKAGES: Readonly<Record<string, readonly string[]>> = {
  // The tests start their own servers and never use a service that one of these packages starts.
  'redis-server': ['redis-server'],
  postgresql: ['/usr/lib/postgresql/*/bin/postgres'],
  pgbouncer: ['/usr/sbin/pgbouncer'],
  'mariadb-server': ['mariadbd', 'mariadb-install-db', 'mariadb'],
  'galera-4': ['/usr/lib/galera/libgalera_smm.so'],
  'etcd-server': ['etcd'],
  'etcd-client': ['etcdctl'],
  zookeeper: ['/usr/share/java/zookeeper.jar'],
  'default-jre-headless': ['java'],
  sqlite3: ['sqlite3'],
  openssl: ['openssl'],
  git: ['git'],
  'python3-redis': ['/usr/lib/python3/dist-packages/redis'],
  'lua-check': ['luacheck'],
  // Fault injection.
  'util-linux': ['unshare', 'mount', 'setpriv', 'setsid'],
  procps: ['ps'],
  gcc: ['cc'],
  python3: ['python3'],
  libfaketime: ['/usr/lib/*/faketime/libfaketime.so.1'],
  sshfs: ['sshfs'],
  'openssh-sftp-server': ['/usr/lib/openssh/sftp-server'],
  // Terminals, shell completion and the manual page.
  tmux: ['tmux'],
  'vim-tiny': ['vi'],
  less: ['less'],
  zsh: ['zsh'],
  fish: ['fish'],
  'groff-base': ['groff'],
  mandoc: ['mandoc'],
  // Examples and metrics.
  cron: ['cron'],
  tini: ['tini'],
  systemd: ['systemd-analyze'],
  'python3-yaml': ['/usr/lib/python3/dist-packages/yaml'],
  chromium: ['chromium'],
  prometheus: ['prometheus', 'promtool'],
  'prometheus-node-exporter': ['prometheus-node-exporter'],
}

/** Adds the directories of servers that are not in an ordinary user's PATH. */
export const SEARCH_PATH = [
  process.env.PATH,
  '/usr/sbin',
  join(TOOLS_DIRECTORY, 'kubernetes/bin'),
  join(TOOLS_DIRECTORY, 'mongodb/bin'),
  resolve('tools/consumers/node_modules/.bin'),
].join(delimiter)

/** Checks for a command, or for an absolute path in which one directory may be `*`. */
export function exists(name: string): boolean {
  if (!name.startsWith('/')) return SEARCH_PATH.split(delimiter).some((directory) => existsSync(join(directory, name)))
  const [parent = '', rest] = name.split('*')
  if (!existsSync(parent)) return false
  return rest === undefined || readdirSync(parent).some((entry) => existsSync(join(parent, entry, rest)))
}

export interface InstallStep {
  readonly command: readonly [string, ...string[]]
  /** Why this process cannot run the command, if it cannot. */
  readonly obstacle: string | undefined
}

function debianSteps(): InstallStep[] {
  const missing = Object.entries(DEBIAN_PACKAGES).flatMap(([name, files]) => (files.every(exists) ? [] : [name]))
  if (missing.length === 0) return []
  const permission = process.getuid?.() === 0 ? undefined : 'as root'
  const obstacle = exists('apt-get') ? permission : 'on Debian or Ubuntu'
  return [
    { command: ['apt-get', 'update', '-qq'], obstacle },
    { command: ['apt-get', 'install', '-y', '-qq', '--no-install-recommends', ...missing], obstacle },
  ]
}

function condaSteps(): InstallStep[] {
  const conda = ['micromamba', 'mamba', 'conda'].find(exists)
  const create = [conda ?? 'micromamba', 'create', '-q', '-y', '--override-channels', '-c', 'conda-forge'] as const
  return (Object.keys(TOOLCHAINS) as Toolchain[])
    .filter((name) => !isInstalled(name))
    .map((name) => ({
      command: [...create, '-p', join(TOOLS_DIRECTORY, name), ...TOOLCHAINS[name].packages],
      obstacle: conda ? undefined : 'install micromamba, mamba or conda first',
    }))
}

/** The packages in `tools` are not devDependencies, to keep installation from git light. */
function npmSteps(directory: string): InstallStep[] {
  if (hasPinnedPackages(directory)) return []
  return [{ command: ['npm', 'ci', '--ignore-scripts', '--no-audit', '--prefix', directory], obstacle: undefined }]
}

/** Lists of steps that do not depend on each other. */
export const pendingStepLists = (): InstallStep[][] => [
  debianSteps(),
  condaSteps(),
  npmSteps('tools/consumers'),
  npmSteps('tools/orms'),
  npmSteps('tools/runtimes'),
  npmSteps('tools/site'),
]

export const pendingSteps = (): InstallStep[] => pendingStepLists().flat()

export function describeSteps(steps: readonly InstallStep[]): string {
  return steps.map(({ command, obstacle }) => `  ${command.join(' ')}${obstacle ? `  # ${obstacle}` : ''}`).join('\n')
}
