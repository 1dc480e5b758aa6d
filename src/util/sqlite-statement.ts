/** Makes a statement return objects, even if its `node:sqlite` database was opened with `returnArrays`. */
export function withNamedColumns<T extends object>(statement: T): T {
  const configurable: { setReturnArrays?(enabled: boolean): void } = statement
  configurable.setReturnArrays?.(false)
  return statement
}
