// SPDX-License-Identifier: Apache-2.0
// The steps of a stream job: tables that are read, what happens to their rows, and the tables that are
// written. While a job runs, its worker reports them with their load. Before that, the script names them.

export interface Step {
  kind: 'source' | 'query' | 'result'
  name: string
  text: string
  /** Places in the list. */
  inputs: number[]
  load?: Load
}

/** As a worker reports it. */
export interface Load {
  name: string
  inputs: number[]
  rows_per_second: number
  /** Percent of the time, by thread. */
  busy: number[]
  /** Of a step that groups rows: the key that most of them have, and percent of the rows. */
  hot_key?: string
  hot_share?: number
}

/** The statements without comments; what stands in quotes is left as it is. */
function statementsOf(script: string): string[] {
  const parts = script.match(/--[^\n]*|\/\*[\s\S]*?\*\/|'(?:[^']|'')*'|"(?:[^"]|"")*"|;|[^-/'";]+|[-/]/g) ?? []
  const statements = ['']
  for (const part of parts) {
    if (part === ';') statements.push('')
    else if (!/^(--|\/\*)/.test(part)) statements.push(statements.pop()! + part)
  }
  return statements.map((statement) => statement.trim()).filter(Boolean)
}

const identifier = String.raw`("(?:[^"]|"")+"|\w+)`
const table = new RegExp(String.raw`^create\s+(?:or\s+replace\s+)?table\s+(?:if\s+not\s+exists\s+)?${identifier}`, 'i')
const view = new RegExp(String.raw`^create\s+(?:or\s+replace\s+)?view\s+${identifier}\s+as\s`, 'i')
const insert = new RegExp(String.raw`^insert\s+into\s+${identifier}`, 'i')
/** FROM payments, JOIN tumble(payments */
const read = new RegExp(String.raw`\b(?:from|join)\s+(?:\w+\s*\(\s*)?${identifier}`, 'gi')
const bare = (name: string) => name.replace(/^"|"$/g, '').replaceAll('""', '"').toLowerCase()

const interval = String.raw`.*?interval '?(\d+)'? (\w+?)s?\b`
const windows = new RegExp(String.raw`\b(?:tumble|session)\(${interval}`, 'i')
/** How far from one to the next, then how long. */
const hops = new RegExp(String.raw`\bhop\(${interval}${interval}`, 'i')
const time = (amount = '', unit = '') => `${amount} ${unit.toLowerCase()}${amount === '1' ? '' : 's'}`

/** What a query does, in a few words each. */
function actionsOf(query: string): string[] {
  const words = query.replace(/\s+/g, ' ')
  const hop = hops.exec(words)
  const size = hop?.slice(3) ?? windows.exec(words)?.slice(1)
  const actions = [
    size && `window of ${time(...size)}`,
    hop && `every ${time(hop[1], hop[2])}`,
    /\bjoin\b/i.test(words) && 'join',
    !size && /\bgroup by\b/i.test(words) && 'group',
    !size && /\bwhere\b/i.test(words) && 'filter',
  ].filter((action) => typeof action === 'string')
  return actions.length ? actions : ['select']
}

/** Tables and their connectors. */
export function tablesOf(script: string): Map<string, string> {
  const tables = new Map<string, string>()
  for (const statement of statementsOf(script)) {
    const made = table.exec(statement)
    if (made) tables.set(bare(made[1]!), /connector\s*=\s*'([^']*)'/i.exec(statement)?.[1] ?? 'list')
  }
  return tables
}

export function stepsOf(script: string): Step[] {
  const tables = tablesOf(script)
  const places = new Map<string, number>() // of what a query can read
  const steps: Step[] = []
  const add = (step: Step) => steps.push(step) - 1
  const inputsOf = (query: string): number[] => {
    const words = new Set([...query.matchAll(read)].map((match) => bare(match[1]!)))
    for (const [name, connector] of tables) {
      if (words.has(name) && !places.has(name)) places.set(name, add({ kind: 'source', name, text: connector, inputs: [] }))
    }
    return [...places].filter(([name]) => words.has(name)).map(([, place]) => place)
  }
  for (const statement of statementsOf(script)) {
    const [seen, filled] = [view, insert].map((pattern) => pattern.exec(statement))
    if (seen) {
      const query = statement.slice(seen[0].length)
      places.set(bare(seen[1]!), add({ kind: 'query', name: bare(seen[1]!), text: actionsOf(query).join(', '), inputs: inputsOf(query) }))
    }
    if (filled) {
      const name = bare(filled[1]!)
      const query = statement.slice(filled[0].length)
      const inputs = inputsOf(query)
      const [action = '', ...others] = actionsOf(query)
      const from = add({ kind: 'query', name: action, text: others.join(', '), inputs })
      add({ kind: 'result', name, text: tables.get(name) ?? '', inputs: [from] })
    }
  }
  return steps
}

/** "a, sum(b, c)" -> a | sum(b, c) */
const itemsOf = (list: string): string[] => list.match(/(?:[^,(]|\((?:[^()]|\([^()]*\))*\))+/g)?.map((item) => item.trim()) ?? []

/** "group by page, window_end, count_star()" -> group by page | by window, count(*) */
function wordsOf(operator: string): [name: string, text: string] {
  // A step in Python has the form "map price (shop.py:12)". Its place needs a line of its own.
  const python = /^(\w+(?: \S+)?) \(([^()]+\.py:\d+)\)$/.exec(operator)
  if (python) return [python[1]!, python[2]!]
  const [, verb = operator, rest = ''] = /^(where|group by|join)\b(?: (?:INNER|SEMI|ANTI)\b)?\s*(.*)$/s.exec(operator) ?? []
  const bareRest = rest.replace(/^\(([^()]*)\)$/, '$1')
  if (verb !== 'group by') return [verb, bareRest]
  const items = itemsOf(rest)
  const isWindow = (item: string) => /\bwindow_(start|end)\b/.test(item)
  const keys = items.filter((item) => !item.includes('(') && !isWindow(item))
  const values = items.filter((item) => item.includes('(') && !isWindow(item)).map((item) => item.replace('count_star()', 'count(*)'))
  const text = [items.some(isWindow) && 'by window', ...values].filter(Boolean).join(', ')
  return [keys.length ? `group by ${keys.join(', ')}` : 'total', text]
}

/** The steps that a worker has reported. */
export function reportedSteps(script: string, loads: Load[], partitions: { name: string }[]): Step[] {
  const tables = tablesOf(script)
  const isRead = new Set(loads.flatMap(({ inputs }) => inputs))
  return loads.map((load, i) => {
    const kind = !load.inputs.length ? 'source' : isRead.has(i) ? 'query' : 'result'
    const [name, text] = kind === 'query' ? wordsOf(load.name) : [load.name, tables.get(load.name.toLowerCase()) ?? '']
    const parts = kind === 'source' ? partitions.filter((partition) => partition.name.startsWith(`${name}/`)).length : 0
    return { kind, name, text: parts > 1 ? `${text}, ${parts} partitions` : text, inputs: load.inputs, load }
  })
}

export interface Bottleneck {
  /** Its place among the steps. */
  step: number
  /** The busiest one, and what part of its time it is busy. */
  thread: number
  busy: number
}

/** A thread that does nothing but work limits the whole job, and most of all the step that takes most of its time. */
export function bottleneckOf(steps: Step[]): Bottleneck | null {
  const threads = steps[0]?.load?.busy.length ?? 0
  const busy = Array.from({ length: threads }, (_, thread) => steps.reduce((sum, { load }) => sum + (load?.busy[thread] ?? 0), 0))
  const most = Math.max(...busy)
  if (!threads || most < 90) return null
  const thread = busy.indexOf(most)
  const shares = steps.map(({ load }) => load?.busy[thread] ?? 0)
  return { step: shares.indexOf(Math.max(...shares)), thread, busy: Math.min(100, most) }
}

/** All steps whose rows go to this one. */
export function before(steps: Step[], step: number): Set<number> {
  const found = new Set([step])
  for (const each of found) for (const input of steps[each]!.inputs) found.add(input)
  return found
}

const clauses: [RegExp, RegExp][] = [
  [/^(group by|total)/, /\bgroup by\b/i],
  [/^join/, /\bjoin\b/i],
  [/^where/, /\bwhere\b/i],
]

/** The line of the script that makes a step; -1: it is not known. */
export function lineOf(script: string, steps: Step[], step: number): number {
  const lines = script.split('\n')
  const { kind, name } = steps[step]!
  const named = (words: string) => lines.findIndex((line) => new RegExp(`${words}\\s+"?${name.replace(/\W/g, '.')}\\b`, 'i').test(line))
  if (kind === 'source') return named('create\\s+table')
  if (kind === 'result') return named('insert\\s+into')
  const clause = clauses.find(([operator]) => operator.test(name))?.[1]
  const result = steps.findIndex((each, i) => each.kind === 'result' && before(steps, i).has(step))
  const begin = result < 0 ? -1 : lineOf(script, steps, result)
  if (!clause || begin < 0) return begin
  const end = lines.findIndex((line, i) => i >= begin && line.includes(';'))
  const inQuery = lines.findIndex((line, i) => i >= begin && (end < 0 || i <= end) && clause.test(line))
  return inQuery >= 0 ? inQuery : lines.findIndex((line) => clause.test(line))
}
