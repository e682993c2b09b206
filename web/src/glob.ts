// SPDX-License-Identifier: Apache-2.0
// Patterns as in Redis's SCAN MATCH: *, ?, [a-z], [^a] and \x. They match bytes.

/** A test of one byte; null stands for a star. */
type Token = ((byte: number) => boolean) | null

const latin1 = (bytes: Uint8Array) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join('')

function tokenOf(text: string): Token {
  if (text === '*') return null
  if (text === '?') return () => true
  if (text[0] !== '[') return (byte) => byte === text.charCodeAt(text.length - 1)
  const [, negation, members] = /^\[(\^?)((?:\\.|[^\]])*)/s.exec(text)!
  const ranges = [...members!.matchAll(/\\(.)|(.)-(.)|(.)/gs)].map(([, escaped, first, last, single]) =>
    [escaped ?? first ?? single!, escaped ?? last ?? single!].map((char) => char.charCodeAt(0)).sort((a, b) => a - b))
  return (byte) => ranges.some(([low, high]) => low! <= byte && byte <= high!) !== Boolean(negation)
}

/** The text with which every match begins. */
export const literalPrefix = (pattern: string): string => /^[^*?[\\]*/.exec(pattern)![0]

export function compileGlob(pattern: string): (name: Uint8Array) => boolean {
  const tokens = (latin1(new TextEncoder().encode(pattern)).match(/\[(?:\\.|[^\]])*\]?|\\.|./gs) ?? []).map(tokenOf)
  // Only the last star is ever retried, so no pattern takes exponential time.
  return (name) => {
    let [token, at, star, starAt] = [0, 0, -1, 0]
    while (at < name.length) {
      if (tokens[token] === null) [star, starAt] = [token++, at]
      else if (tokens[token]?.(name[at]!)) [token, at] = [token + 1, at + 1]
      else if (star >= 0) [token, at] = [star + 1, ++starAt]
      else return false
    }
    return tokens.slice(token).every((rest) => rest === null)
  }
}
