/** The shell of `-c`, the hooks, a crontab and the backup watchdog. A minimal container image has none. */
export const SHELL = '/bin/sh'
