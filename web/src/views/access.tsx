// SPDX-License-Identifier: Apache-2.0
import { signal, type Signal } from '@preact/signals'
import type { ComponentChildren } from 'preact'
import { ask, session } from '../api'
import { moment, plural, quoted } from '../format'
import { Act, type Action } from '../parts/action'
import { Nothing, Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Page, Section } from '../parts/page'
import { Table } from '../parts/table'

interface Grant {
  service?: string
  scope?: string
  prefix?: string
  rights: string[]
}
interface Principal {
  name: string
  grants: Grant[]
  expires_at_ms?: number
}
type Kind = 'users' | 'tokens'

async function all(kind: Kind, signal: AbortSignal): Promise<Principal[]> {
  const rows: Principal[] = []
  for (let after = ''; ; after = rows.at(-1)!.name) {
    const page = await ask<Record<Kind, Principal[]> & { more: boolean }>(`/access/${kind}`, { query: { after }, signal })
    rows.push(...page[kind])
    if (!page.more || !page[kind].length) return rows
  }
}

const roles: [string, string[], string][] = [
  ['reader', ['read'], 'may read'],
  ['writer', ['read', 'write'], 'may read and write'],
  ['admin', ['read', 'write', 'admin'], 'may do everything'],
]
const roleOf = ({ rights }: Grant) => roles.find(([, all]) => all.length === rights.length)?.[0] ?? rights.join(', ')

const textOf = (grant: Grant) =>
  `${roleOf(grant)} of ${grant.service ?? 'everything'}${grant.prefix ? ` below ${grant.prefix}` : ''}${grant.scope ? ` in ${grant.scope}` : ''}`

interface Form {
  name: Signal<string>
  secret: Signal<string> // password, or how long a token lives
  role: Signal<string>
  service: Signal<string>
  prefix: Signal<string>
}

function Fields({ form, secret, children }: { form: Form; secret: ComponentChildren; children?: ComponentChildren }) {
  const input = (title: string, value: Signal<string>, hint = '') => (
    <label class="field">
      {title}
      <input value={value.value} placeholder={hint} onInput={(event) => (value.value = event.currentTarget.value)} spellcheck={false} autocomplete="off" />
    </label>
  )
  const select = (title: string, value: Signal<string>, options: [string, string][]) => (
    <label class="field">
      {title}
      <select value={value.value} onChange={(event) => (value.value = event.currentTarget.value)}>
        {options.map(([option, text]) => <option key={option} value={option}>{text}</option>)}
      </select>
    </label>
  )
  return (
    <>
      {input('Name', form.name)}
      {secret}
      {select('Role', form.role, roles.map(([name, , text]) => [name, `${name}: ${text}`]))}
      {select('Service', form.service, ['', ...session.value.services].map((name) => [name, name || 'all']))}
      {input('Names that begin with', form.prefix, 'all names')}
      {children}
    </>
  )
}

const newForm = (): Form => ({ name: signal(''), secret: signal(''), role: signal('writer'), service: signal(''), prefix: signal('') })
const rightsOf = (form: Form) => roles.find(([name]) => name === form.role.value)![1]

const grantOf = ({ service, prefix, ...form }: Form): Grant => ({
  ...(service.value && { service: service.value }),
  ...(prefix.value && { prefix: prefix.value }),
  rights: rightsOf({ service, prefix, ...form }),
})

/** As quorate --grant reads it: ROLE, ROLE:PREFIX or ROLE:SERVICE:PREFIX. */
const wordOf = ({ role, service, prefix }: Form) =>
  service.value ? `${role.value}:${service.value}:${prefix.value}` : prefix.value ? `${role.value}::${prefix.value}` : role.value

function addUser(again: () => void): Action {
  const form = newForm()
  return {
    title: 'Add a user',
    verb: 'Add the user',
    fields: () => (
      <Fields
        form={form}
        secret={
          <label class="field">
            Password, 8 characters or more
            <input type="password" autocomplete="new-password" value={form.secret.value} onInput={(event) => (form.secret.value = event.currentTarget.value)} />
          </label>
        }
      />
    ),
    command: () => `quorate user add ${quoted(form.name.value || 'NAME')} --password-stdin --grant ${quoted(wordOf(form))}`,
    run: async () => {
      await ask(`/access/users/${encodeURIComponent(form.name.value)}`, { method: 'PUT', json: { password: form.secret.value, grants: [grantOf(form)] } })
      again()
    },
  }
}

function addToken(again: () => void): Action {
  const form = newForm()
  return {
    title: 'Create a token',
    verb: 'Create the token',
    fields: () => (
      <Fields
        form={form}
        secret={
          <label class="field">
            Expires after
            <input value={form.secret.value} placeholder="30d; empty: never" onInput={(event) => (form.secret.value = event.currentTarget.value)} />
          </label>
        }
      />
    ),
    command: () => `quorate token create ${quoted(form.name.value || 'NAME')} --grant ${quoted(wordOf(form))}${form.secret.value ? ` --ttl ${quoted(form.secret.value)}` : ''}`,
    run: async () => {
      const { token } = await ask<{ token: string }>('/access/tokens', {
        method: 'POST',
        json: { name: form.name.value, grants: [grantOf(form)], ...(form.secret.value && { ttl: form.secret.value }) },
      })
      again()
      return <><p>This is the token. It is shown only now.</p><pre class="command">{token}</pre></>
    },
  }
}

function removal(kind: Kind, name: string, again: () => void): Action {
  const user = kind === 'users'
  return {
    title: user ? `Remove ${name}` : `Revoke ${name}`,
    verb: user ? 'Remove the user' : 'Revoke the token',
    danger: true,
    confirm: name,
    effect: `Requests with ${user ? 'this name' : 'this token'} are refused from now on.`,
    command: `quorate ${user ? 'user' : 'token'} delete ${quoted(name)}`,
    run: async () => {
      await ask(`/access/${kind}/${encodeURIComponent(name)}`, { method: 'DELETE' })
      again()
    },
  }
}

export default function Access() {
  const { controlled, name, administers } = session.value
  if (!controlled) {
    return (
      <Page title="Access" command="quorate user whoami" sentence="Access is not controlled: everybody who reaches a node may do everything.">
        <div class="card"><Nothing text="Start every node with these settings, then add the first user." command="quorate server --access-control true --access-root-token-file root.token">
          <a href="/docs#access">The API of users and tokens</a>
        </Nothing></div>
      </Page>
    )
  }
  return (
    <Page title="Access" command="quorate user list" sentence={administers ? 'Every request needs a user or a token.' : `You are ${name}. Only an administrator sees users and tokens.`}>
      {administers && <><List kind="users" add={addUser} /><List kind="tokens" add={addToken} /></>}
    </Page>
  )
}

function List({ kind, add }: { kind: Kind; add: (again: () => void) => Action }) {
  const { data, refusal, again } = useFetched((signal) => all(kind, signal), 0, [kind])
  return (
    <>
      <Section title={kind === 'users' ? 'Users' : 'Tokens'} note={data && plural(data.length, kind.slice(0, -1))} aside={<Act of={add(again)} />} />
      {refusal && <Refused refusal={refusal} />}
      {data && (
        <Table
          label={kind}
          rows={data}
          keyOf={(row) => row.name}
          empty={kind === 'users' ? 'There are no users.' : 'There are no tokens.'}
          columns={[
            { title: 'Name', cell: (row) => <b>{row.name}</b> },
            { title: 'May', class: 'grow', cell: (row) => <span class="cut">{row.grants.map(textOf).join('; ') || 'nothing'}</span> },
            { title: 'Expires', wide: true, cell: (row) => (row.expires_at_ms ? moment(row.expires_at_ms) : 'never') },
            { title: 'Action', number: true, cell: (row) => <Act label={kind === 'users' ? 'Remove…' : 'Revoke…'} of={removal(kind, row.name, again)} /> },
          ]}
        />
      )}
    </>
  )
}
