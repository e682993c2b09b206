// SPDX-License-Identifier: Apache-2.0
// Numbers, sizes and times as people read them. An unknown value is a dash, never 0.

export const unknown = '–'

export type Maybe = number | null | undefined

const grouped = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })

export const count = (value: Maybe): string => (value == null ? unknown : grouped.format(value))

export const plural = (value: number, one: string, many = one + 's'): string =>
  `${count(value)} ${value === 1 ? one : many}`

/** 98.7 %; 0 and 100 only if that is true. */
export const percent = (part: number, whole: number): string =>
  !whole ? unknown : part === whole ? '100 %' : `${Math.min(99.9, part ? Math.max(0.1, (100 * part) / whole) : 0).toFixed(1)} %`

function scaled(value: number, steps: readonly string[], base: number, digits: number): [string, string] {
  let step = 0
  while (value >= base * 0.9995 && step < steps.length - 1) {
    value /= base
    step++
  }
  const shown = step === 0 || value >= 99.95 ? 0 : value >= 9.995 ? Math.min(1, digits) : digits
  return [value.toFixed(shown), steps[step]!]
}

/** 318, 12.4 k, 200 k, 1.24 M */
export function short(value: Maybe): string {
  if (value == null) return unknown
  if (value < 10_000) return count(value)
  const [number, unit] = scaled(value, ['', 'k', 'M', 'G'], 1000, 2)
  return `${number.includes('.') ? number.replace(/\.?0+$/, '') : number} ${unit}`
}

/** A number and its unit, which are aligned apart. */
export type Quantity = [string, string]

export const bytes = (value: Maybe): Quantity =>
  value == null ? [unknown, ''] : scaled(value, ['B', 'KB', 'MB', 'GB', 'TB'], 1024, 1)

export function latency(micros: Maybe): Quantity {
  if (micros == null) return [unknown, '']
  if (micros < 100) return [String(Math.round(micros)), 'µs']
  if (micros < 10_000) return [(micros / 1000).toFixed(2), 'ms']
  if (micros < 100_000) return [(micros / 1000).toFixed(1), 'ms']
  return micros < 1e6 ? [String(Math.round(micros / 1000)), 'ms'] : [(micros / 1e6).toFixed(1), 's']
}

export const text = ([value, unit]: Quantity): string => (unit ? `${value} ${unit}` : value)

/** 0.4 s, 31 s, 4 min 12 s, 8 h 54 min, 41 days */
export function duration(millis: Maybe): string {
  if (millis == null) return unknown
  const seconds = Math.max(0, millis) / 1000
  if (seconds < 0.95) return `${seconds.toFixed(1)} s`
  if (seconds < 1) return '1 s'
  if (seconds < 60) return `${Math.floor(seconds)} s`
  const minutes = Math.floor(seconds / 60)
  if (minutes < 60) return pair(minutes, 'min', Math.floor(seconds) % 60, 's')
  const hours = Math.floor(minutes / 60)
  if (hours < 48) return pair(hours, 'h', minutes % 60, 'min')
  return `${Math.floor(hours / 24)} days`
}

const pair = (a: number, one: string, b: number, two: string) => `${a} ${one}${b ? ` ${b} ${two}` : ''}`

const pad = (value: number) => String(value).padStart(2, '0')

export function clock(millis: number, withSeconds = false): string {
  const date = new Date(millis)
  const time = `${pad(date.getHours())}:${pad(date.getMinutes())}`
  return withSeconds ? `${time}:${pad(date.getSeconds())}` : time
}

export function moment(millis: number): string {
  const date = new Date(millis)
  const day = `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())}`
  return `${day} ${clock(millis, true)}`
}

/** An argument of a command line, quoted if a shell would read it otherwise. */
export const quoted = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`

/** Of a style: preact does not add the unit. */
export const px = (value: number): string => `${value}px`

/** Indents a JSON object or array; null for any other text. Numbers keep their digits, which JSON.stringify would round. */
export function prettyJson(text: string | undefined): string | null {
  if (!text || !/^\s*[[{]/.test(text)) return null
  try {
    JSON.parse(text)
  } catch {
    return null
  }
  let depth = 0
  const newLine = () => '\n' + '  '.repeat(Math.min(depth, 40))
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|\s+/g, (token) => {
    switch (token) {
      case '{': case '[': return (depth++, token + newLine())
      case '}': case ']': return (depth--, newLine() + token)
      case ',': return token + newLine()
      case ':': return ': '
      default: return token.trim()
    }
  })
}
