/** What the host and the build provide to a component. */

declare module "weir:extension/host@1.0.0" {
  export function log(level: number, text: string): void;
  export function payload(index: number): Uint8Array;
  export function declareTable(table: string, columns: string): void;
  export function tableRow(table: string, key: string): string | null | undefined;
  export function tableCell(table: string, key: string, column: string): string | null | undefined;
}

declare module "weir:extension/topics@1.0.0" {
  const topics: import("../lister.ts").Host;
  export default topics;
}

/** For each line of the bundle, its spans `COLUMN,FILE,LINE`, separated by spaces. `FILE` indexes `files`. */
declare const WEIR_SOURCE_LINES: { files: string[]; lines: string[] };

/** By line number of the bundle, the properties of `globalThis` that the line names. */
declare const WEIR_GLOBAL_READS: Record<number, string[]>;

/** Defines the globals that come from libraries. */
declare function weirDefineLibraryGlobals(): void;
