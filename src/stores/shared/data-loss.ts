import type { DataLoss, ProbeOptions } from '../../store.js'

/** Whether a probe should make further requests for `Probe.dataLoss`. */
export const wantsDataLoss = ({ incidentsOnly, brief }: ProbeOptions): boolean => !!incidentsOnly && !brief

/** The table that records promotions may be missing or forbidden, which must not cost the probe its findings. */
export const promotionFor = async (
  call: ProbeOptions,
  read: () => Promise<DataLoss | undefined>,
): Promise<DataLoss | undefined> => (wantsDataLoss(call) ? read().catch(() => undefined) : undefined)

/** An event without a time may be the most recent. */
export const newestFirst = (losses: readonly (DataLoss | undefined)[]): DataLoss[] =>
  losses.filter((each) => each !== undefined).sort((a, b) => (a.agoMs ?? 0) - (b.agoMs ?? 0))
