// SPDX-License-Identifier: Apache-2.0
// The keyboard. Single letters do nothing while an input has the focus, and can be turned off.
import { signal } from '@preact/signals'
import { isThere } from './live'
import { line } from './parts/page'
import { go, link } from './router'
import { switchTheme } from './theme'

const storage = 'quorate.letters'
export const letters = signal(localStorage.getItem(storage) !== 'off')
export function switchLetters() {
  letters.value = !letters.value
  localStorage.setItem(storage, letters.value ? 'on' : 'off')
}

export const places: Record<string, string> = {
  o: 'overview', d: 'redis', k: 'keys', l: 'locks', q: 'queues', c: 'cache', r: 'runs', s: 'streams',
  n: 'nodes', g: 'groups', e: 'events', a: 'access',
}

export const open = signal<'' | 'help' | 'search'>('')

/** The browser tells late that a dialog was closed; another one may be open by then. */
export const shut = (dialog: 'help' | 'search') => {
  if (open.value === dialog) open.value = ''
}

export const copied = signal(false)

/** Browsers keep the clipboard from a page that came without TLS, but such a page can copy what is selected. */
function copySelected(text: string): boolean {
  const field = document.createElement('textarea')
  const before = document.activeElement
  field.value = text
  ;(document.querySelector('dialog[open]') ?? document.body).append(field)
  field.focus({ preventScroll: true })
  field.select()
  const done = document.execCommand('copy')
  field.remove()
  if (before instanceof HTMLElement) before.focus({ preventScroll: true })
  return done
}

/** False: the browser does not allow it. */
export async function copy(text: string): Promise<boolean> {
  const written = navigator.clipboard?.writeText(text).then(() => true, () => false)
  const done = (await written) || copySelected(text)
  if (done) {
    copied.value = true
    setTimeout(() => (copied.value = false), 1500)
  }
  return done
}

/** The rows that j and k move through; a view with a table has one. */
function moveSelection(step: number) {
  const rows = [...document.querySelectorAll<HTMLElement>('main [data-row]')]
  const at = rows.findIndex((row) => row.contains(document.activeElement))
  const next = rows[at < 0 ? (step > 0 ? 0 : rows.length - 1) : Math.min(rows.length - 1, Math.max(0, at + step))]
  const target = next?.querySelector<HTMLElement>('a, button') ?? next
  target?.focus()
  next?.scrollIntoView({ block: 'nearest' })
}

const isTyping = (target: EventTarget | null) =>
  target instanceof HTMLElement && (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName))

const actions: Record<string, () => void> = {
  '/': () => document.querySelector<HTMLInputElement>('main [data-filter]')?.focus(),
  '?': () => (open.value = 'help'),
  t: switchTheme,
  y: () => void copy(line.value),
  j: () => moveSelection(1),
  k: () => moveSelection(-1),
  ArrowDown: () => moveSelection(1),
  ArrowUp: () => moveSelection(-1),
}

let going = false // the next letter names a view, as in "g o"

window.addEventListener('keydown', (event) => {
  if ((event.ctrlKey || event.metaKey) && event.key === 'k') {
    event.preventDefault()
    open.value = 'search'
    return
  }
  if (event.ctrlKey || event.metaKey || event.altKey) return
  if (isTyping(event.target)) {
    if (event.key === 'Escape') (event.target as HTMLElement).blur()
    return
  }
  if (document.querySelector('dialog[open]')) return
  if (event.key === 'Escape') return history.length > 1 ? history.back() : undefined
  const isLetter = /^[a-z]$/.test(event.key)
  if (isLetter && !letters.value) return
  const place = going ? places[event.key] : undefined
  going = event.key === 'g' && !place
  if (going) return
  if (place && isThere(place)) {
    event.preventDefault()
    go(link(place))
    return
  }
  const action = actions[event.key]
  if (action) {
    event.preventDefault()
    action()
  }
})
