// SPDX-License-Identifier: Apache-2.0
// What every view has: a title, a sentence that names the problem or says that there is none, and the
// command that prints the same data.
import { computed, signal } from '@preact/signals'
import type { ComponentChildren } from 'preact'
import { useEffect, useLayoutEffect } from 'preact/hooks'
import { quoted, text, type Quantity } from '../format'
import { connected } from '../live'
import { outdated } from './fetched'

/** Of the view. */
const command = signal('')
/** Shown in the bar at the bottom: it asks the node that the page comes from. */
export const line = computed(() => {
  const at = location.host === '127.0.0.1:8001' ? '' : ` --node ${quoted(location.host)}`
  return command.value.startsWith('quorate') ? command.value + at : command.value
})

export interface PageProps {
  title: ComponentChildren
  /** Of the browser's tab; the title, if that is text. */
  name?: string
  aside?: ComponentChildren
  /** Nothing: its data have not come yet. An empty text: there will be none. */
  sentence?: ComponentChildren
  command: string
  children?: ComponentChildren
}

export function Page({ title, name, aside, sentence, command: shown, children }: PageProps) {
  const heading = name ?? (typeof title === 'string' ? title : '')
  // useEffect runs after the paint, so the bar would briefly show the command of the previous view.
  useLayoutEffect(() => {
    command.value = shown
  }, [shown])
  useEffect(() => {
    document.title = heading ? `${heading} – Quorate` : 'Quorate'
  }, [heading])
  return (
    <>
      <header class="top">
        <a class="slim" href="/" aria-label="Overview"><Logo /></a>
        <h1>{title}</h1>
        <span class="slim state">{connected.value ? `${location.host}, live` : <Warn>not connected</Warn>}</span>
        <div class="aside">{aside}</div>
      </header>
      {sentence == null && <Loading />}
      {sentence && (
        <p class="sentence" role="status">
          {sentence}
        </p>
      )}
      {outdated.value && <p role="alert" class="refused warn">What you see is not up to date: {outdated.value.why}</p>}
      {children}
    </>
  )
}

export const Loading = () => <p class="loading">Loading…</p>
export const Warn = ({ children }: { children: ComponentChildren }) => <span class="warn">{children}</span>
export const Bad = ({ children }: { children: ComponentChildren }) => <span class="bad">{children}</span>

/** A number with its unit in a column of its own. */
export function Amount({ of, class: name = '' }: { of: Quantity; class?: string }) {
  return (
    <span class={`amount ${name}`} aria-label={text(of)}>
      {of[0]}
      <i>{of[1]}</i>
    </span>
  )
}

export function Section({ title, note, aside }: { title: string; note?: ComponentChildren; aside?: ComponentChildren }) {
  return (
    <div class="section">
      <h2>{title}</h2>
      {note && <span class="note">{note}</span>}
      {aside && <span class="right">{aside}</span>}
    </div>
  )
}

/** What the colours of a drawing mean, which differ between light and dark. */
export const Legend = ({ of }: { of: Record<string, string> }) => (
  <span class="legend">
    {Object.entries(of).map(([name, what]) => <span key={name}><i class={name} />{what}</span>)}
  </span>
)

export const Logo = () => (
  <svg viewBox="0 0 18 18" aria-hidden="true">
    <circle cx="9" cy="4.2" r="3.4" />
    <circle cx="4" cy="13" r="3.4" />
    <path fill-rule="evenodd" d="M14 9.6a3.4 3.4 0 1 1 0 6.8 3.4 3.4 0 0 1 0-6.8Zm0 1.5a1.9 1.9 0 1 0 0 3.8 1.9 1.9 0 0 0 0-3.8Z" />
  </svg>
)
