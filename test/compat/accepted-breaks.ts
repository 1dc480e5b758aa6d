/**
 * Deliberate differences from the previous release, each with its reason. The key is the line that the failing
 * comparison prints. A break that affects a documented use also needs an upgrade step in the changelog.
 */
const ACCEPTED_BREAKS: Readonly<Record<string, string>> = {
  'holdfast.LeaseErrorCode: may now be "ERR_LEASE_SLOT_FAILED"':
    'once() rejects for a named slot whose run has failed, instead of reporting it as done.',
  'holdfast.GroupWork(argument 1).leases: now required':
    'A guard reads the leases of a group from it. Only a hand-made group, as in a test, must add it.',
  'holdfast.LeaseErrorCode: may now be "ERR_LEASE_OWN_KEY"':
    'A job that locks its own key gets an error, instead of succeeding without work or hanging.',
  'holdfast.createLeases().history().triggers.mayStillRun: no longer includes "old-replica"':
    'Only a replica older than 0.7.0 caused this value, and none runs beside the current version.',
  ...Object.fromEntries(
    ['fetchDashboard', 'nodeDashboard']
      .flatMap((name) => [
        `${name}: requires more arguments`,
        `${name}(argument 2): no longer includes undefined`,
        `${name}(argument 2).canRead: now required`,
      ])
      .concat('DashboardOptions.canRead: now required')
      .map((line) => [`holdfast/dashboard.${line}`, 'The application must say who may read the pages.']),
  ),
  'holdfast.createLeases().__@OPERATOR_API.rerun(): may now be "repeated"':
    'Only the dashboard of the same version calls it.',
  'log warning.code: "HOLDFAST_DEFAULT_STORE"': 'The commands that gave this warning now refuse the default store.',
  'log warning.fence: string': 'In these runs, only the warning about the default store came after the grant.',
  'run -E 0 exits with 0 if the store is not ready': 'No host has run the job then, so the code is 69.',
  ...Object.fromEntries(
    ['an invalid setting', 'a missing shell', 'a user column', 'no zone'].map((mistake) => [
      `a crontab with ${mistake}: 0`,
      'The file is refused, because its jobs would fail, lack a limit, or run at other times than under cron.',
    ]),
  ),
  ...Object.fromEntries(
    [
      'runCoordinator(argument 2): no longer includes undefined',
      'runCoordinator(argument 2).prefix: removed',
      'runCoordinator(argument 2).maxHoldMs: removed',
      'runCoordinator(argument 2).waitMs: removed',
      'runCoordinator(argument 2).getTasks: now required',
      'runCoordinator: requires more arguments',
      'runCoordinator().onFailure: removed',
      'runCoordinator().leaseFor(argument 1).execution: removed',
      'RecordingCoordinator: removed',
    ].map((line) => [
      `holdfast/node-cron.${line}`,
      'The coordinator takes the node-cron module before its options, and listens for failures itself.',
    ]),
  ),
}

export const withoutAccepted = (breaks: readonly string[]): string[] =>
  breaks.filter((line) => !Object.hasOwn(ACCEPTED_BREAKS, line))
