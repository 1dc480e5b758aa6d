/** The object storage operations that {@link objectGuard} needs. */
export interface Objects {
  /** Reads an object, or returns null if it does not exist. `version` is opaque and changes with the content. */
  get(name: string): Promise<{ readonly body: Uint8Array; readonly version: string } | null>
  /** Writes an object if it still has `version` (null: if it does not exist). Returns false otherwise. */
  put(name: string, body: Uint8Array | string, version: string | null): Promise<boolean>
  /** Deletes an object. Succeeds if it does not exist. */
  delete(name: string): Promise<void>
}
