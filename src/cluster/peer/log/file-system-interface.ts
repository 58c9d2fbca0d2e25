/** The file system operations that a peer needs on its data directory. */

/**
 * Methods throw `ResourceExhausted` if the disk is full, and `Unavailable` for other failures. Callers must stop
 * writing after a failure, because a second `fsync` can succeed even though the data was lost.
 */
export interface DataDirectory {
  /** The path shown in logs and error messages. */
  readonly path: string;
  names(): Promise<readonly string[]>;
  /** Returns undefined if the file does not exist. */
  read(name: string): Promise<Uint8Array | undefined>;
  /** Creates an empty file, replacing any existing one, and syncs the directory entry. */
  create(name: string): Promise<AppendFile>;
  /** Durably truncates a file to `length` bytes and opens it for appending. */
  extend(name: string, length: number): Promise<AppendFile>;
  /** Replaces a file atomically and durably. */
  replace(name: string, bytes: Uint8Array): Promise<void>;
  remove(name: string): Promise<void>;
  /** Releases the lock on the directory. */
  close(): Promise<void>;
}

export interface AppendFile {
  /** Resolves once the bytes are durable. */
  append(bytes: Uint8Array): Promise<void>;
  close(): Promise<void>;
}
