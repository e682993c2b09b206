// SPDX-License-Identifier: Apache-2.0
// Encodes Redis commands, decodes their replies (RESP2), and prints a reply as redis-cli does.
import { Refusal, request } from './api'

export type Reply =
  | { kind: 'status' | 'error' | 'integer'; text: string }
  | { kind: 'bulk'; bytes: Uint8Array }
  | { kind: 'array'; items: Reply[] }
  | { kind: 'nil' }

const lineKinds = { '+': 'status', '-': 'error', ':': 'integer' } as const
const decoder = new TextDecoder()

/** REQUIRES: the bytes begin with a complete reply. */
export function parseReply(bytes: Uint8Array): Reply {
  let at = 0
  const next = (): Reply => {
    const end = bytes.indexOf(13, at)
    const type = String.fromCharCode(bytes[at]!)
    const text = decoder.decode(bytes.subarray(at + 1, end))
    at = end + 2
    if (type in lineKinds) return { kind: lineKinds[type as keyof typeof lineKinds], text }
    const size = Number(text)
    if (size < 0) return { kind: 'nil' }
    if (type === '*') return { kind: 'array', items: Array.from({ length: size }, next) }
    at += size + 2
    return { kind: 'bulk', bytes: bytes.subarray(end + 2, at - 2) }
  }
  return next()
}

export const encodeCommand = (words: (string | Uint8Array)[]): BlobPart[] => [
  `*${words.length}\r\n`,
  ...words.flatMap((word) => {
    const bytes = typeof word === 'string' ? new TextEncoder().encode(word) : word.slice()
    return [`$${bytes.length}\r\n`, bytes, '\r\n']
  }),
]

export const textOf = (reply: Reply) => ('text' in reply ? reply.text : reply.kind === 'bulk' ? decoder.decode(reply.bytes) : null)

/** Runs a command that returns a list of records, such as XINFO GROUPS. */
export async function readRecords(words: (string | Uint8Array)[], keyspace: string, signal: AbortSignal): Promise<Record<string, string | null>[]> {
  const response = await request('/v1/kv:commands', { method: 'POST', query: { keyspace }, body: new Blob(encodeCommand(words)), signal })
  const reply = parseReply(new Uint8Array(await response.arrayBuffer()))
  if (reply.kind !== 'array') throw new Refusal('precondition_failed', textOf(reply) ?? '', 'no', 412)
  return reply.items.map((record) => {
    const texts = record.kind === 'array' ? record.items.map(textOf) : []
    return Object.fromEntries(texts.flatMap((name, i) => (i % 2 ? [] : [[name, texts[i + 1]]])))
  })
}

/** The prompt shows no more than this many lines of a reply, and bytes of a string. */
const linesMax = 1000
const stringBytesMax = 64 * 1024

const escapes: Record<string, string> = { '"': '\\"', '\\': '\\\\', '\n': '\\n', '\r': '\\r', '\t': '\\t' }
const escaped = (char: string) => escapes[char] ?? `\\x${char.charCodeAt(0).toString(16).padStart(2, '0')}`

function quotedString(all: Uint8Array): string {
  const bytes = all.subarray(0, stringBytesMax)
  const rest = all.length > bytes.length ? ` … and ${all.length - bytes.length} more bytes` : ''
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: rest !== '' })
    return `"${text.replace(/["\\\x00-\x1f\x7f]/g, escaped)}"${rest}`
  } catch {
    return `"${Array.from(bytes, (byte) => String.fromCharCode(byte)).join('').replace(/["\\]|[^ -~]/g, escaped)}"${rest}`
  }
}

function* linesOf(reply: Reply): Generator<string> {
  switch (reply.kind) {
    case 'status': return yield reply.text
    case 'error':
    case 'integer': return yield `(${reply.kind}) ${reply.text}`
    case 'nil': return yield '(nil)'
    case 'bulk': return yield quotedString(reply.bytes)
  }
  if (!reply.items.length) return yield '(empty array)'
  const width = String(reply.items.length).length
  for (const [i, item] of reply.items.entries()) {
    let label = `${String(i + 1).padStart(width)}) `
    for (const line of linesOf(item)) {
      yield label + line
      label = ' '.repeat(label.length)
    }
  }
}

/** These commands return a text for people, which is printed without quotes. */
const reports = /^\s*(info|client\s+(list|info)|cluster\s+(info|nodes))\b/i

export function printReply(command: string, reply: Reply): string {
  const isReport = reply.kind === 'bulk' && reports.test(command)
  const shown: string[] = []
  for (const line of isReport ? textOf(reply)!.trimEnd().split(/\r?\n/) : linesOf(reply)) {
    if (shown.length === linesMax) return `${shown.join('\n')}\n… the reply has more lines; use redis-cli to see them`
    shown.push(line)
  }
  return shown.join('\n')
}
