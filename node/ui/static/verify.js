// The page "Verify": checks a bundle with the verifier of the TypeScript SDK, and shows what it proves.
import { verify, VerifyError } from './verifier.js'

const $ = id => document.getElementById(id)
// Texts come from agents, so characters that hide or reorder text are shown as numbers.
const visible = text => text.replace(/[^\P{C}\n\t]/gu, c => `\\u{${c.codePointAt(0).toString(16)}}`)
function fill(template, ...texts) {
  const made = $(template).content.firstElementChild.cloneNode(true)
  made.querySelectorAll('h2, h3, b, p, code').forEach((part, i) => { part.textContent = visible(texts[i]) })
  return made
}

// read returns the chosen file, or else the one that the server offers. Anything above 1 MiB is too large for the verifier.
async function read(field, offer) {
  const file = $(field).files[0]
  if ($(offer)) $(offer).hidden = !!file
  const from = file?.slice(0, 2 << 20) ?? await fetch($(offer).firstElementChild.href)
  if (from.ok === false) throw new Error(`${from.url} responds with the status ${from.status}.`)
  return new Uint8Array(await from.arrayBuffer())
}

// callLines lists what the bundle proves about a tool call and its approval.
function callLines({ call, approval }) {
  const lines = []
  if (call) lines.push(`verdict: ${call.verdict}`, `tool: ${JSON.stringify(call.tool)}`, `arguments: ${call.arguments?.replace(/\s/g, ' ') ?? 'not in this bundle'}`)
  if (approval?.approver) {
    const covers = approval.bound ? 'for these exact arguments' : 'which does not bind the arguments'
    // A name is not unique, so the signer's ID follows it.
    const signer = [approval.person, approval.approver].filter(Boolean).map((name) => JSON.stringify(name)).join(' as ')
    lines.push(`approved by: ${signer} in entry ${approval.index}, with a ${approval.kind} approval ${covers}`)
    if (approval.also) lines.push(`also signed, by the region's record: ${approval.also.map((name) => JSON.stringify(name)).join(', ')}`)
  } else if (approval) {
    lines.push(`approval: ${approval.kind}, so no signature was verified`)
  }
  if (call?.policyHash) lines.push(`constitution: ${call.policyHash}`)
  if (call?.result) lines.push(`result: ${call.result}`)
  return lines.join('\n')
}

function subjectOf({ proof, call }) {
  if (call) return call.verdict === 'allowed' ? 'a call that was allowed' : `a call that was ${call.verdict}, NOT allowed`
  if (proof) return proof.accepted ? 'an accepted proof' : 'a denied proof'
  return 'an internal region operation'
}

// explain returns the title, the text and the color for an error.
function explain(e) {
  if (!(e instanceof VerifyError)) return ['Not checked.', e.message, 'stop']
  if (e.modified) return ['Not valid.', 'The bundle was modified.', 'stop']
  if (e.step === 'trust') return ['Not checked.', 'The second file is not a whole federation document. Get one with: bizra federation show --json', 'stop']
  if (e.step === 'form') return ['Not valid.', 'The first file is not a whole bundle. It may be truncated, or be a receipt or a federation document.', 'stop']
  if (/keys have changed since/.test(e.reason)) return ['Not verified.', 'The bundle names other keys than this federation document has. That shows neither that it is forged nor that it is valid.', 'wait']
  return ['Not valid.', 'The bundle could not be verified against this federation document.', 'stop']
}

let newest = 0
async function check() {
  if (!$('bundle-link') && !$('bundle-file').files[0]) return $('verdict').replaceChildren()
  const turn = ++newest
  let card, steps = []
  try {
    const ledger = $('expected-ledger').value.trim()
    const [bundle, federation] = await Promise.all([read('bundle-file', 'bundle-link'), read('document-file', 'from-server')])
    const r = verify(bundle, federation, { ledger })
    const below = r.path.length > 1
    card = fill('result', `Valid: entry ${r.index} of ${below ? r.ledger : `region ${r.region}`} records ${subjectOf(r)}.`,
      below ? `This entry belongs to a descendant of the federation in your document, which has its own rules and agents.${r.attested ? '' : ' A federation on the path has only one region, so its entries have not been independently verified.'}`
        : r.attested ? 'A quorum of regions replayed the ledger and reached the same result.' : 'No other region has verified this entry, so the region’s owner could have rewritten its ledger.')
    const restart = JSON.parse(new TextDecoder().decode(federation)).last_restart
    if (restart) card.querySelector('ol').before(fill('quoted', 'Warning', `The federation was restarted without a quorum in version ${restart}: entries that were attested before then may have been lost or replaced.`))
    if (r.call && !r.proof.accepted) card.firstElementChild.className = 'stop'
    if (below || r.levelsNotChecked) card.querySelector('ol').before(fill('quoted', 'The path and what each level proves', [
      ...r.levelsNotChecked ? [`Levels above your document’s federation: ${r.levelsNotChecked} (not verified).`] : [], ...r.path.map(l => `${l.ledger}\n  ${l.proves}`)].join('\n')))
    if (r.call || r.approval) card.querySelector('ol').before(fill('quoted', 'The call', callLines(r)))
    const words = Object.entries(r.proof?.data ?? {}).filter(([, v]) => typeof v === 'string').map(([name, v]) => `${name}: ${JSON.stringify(v)}`).join('\n')
    if (words) card.append(fill('quoted', 'From the signed proof', words))
    card.append(...r.attachments.map(text => fill('quoted', 'Attachment (digest signed by the sender)', text)), fill('entry', r.entry))
    steps = r.steps
  } catch (e) {
    const [title, text, color] = explain(e)
    card = fill('result', title, text)
    if (e instanceof VerifyError) steps = [...e.held, { name: e.step, result: e.reason, fails: true }]
    card.firstElementChild.className = color
  }
  card.querySelector('ol').append(...steps.map(s => fill(s.fails ? 'fails' : 'holds', s.name, s.result.replace(/T([\d:]{8})\.\d+Z$/, ' $1 UTC'))))
  if (turn === newest) $('verdict').replaceChildren(card)
}

for (const field of [$('bundle-file'), $('document-file'), $('expected-ledger')]) Object.assign(field, { disabled: false, onchange: check })
// Choosing the same path again would be no change, although the file may have changed.
for (const field of [$('bundle-file'), $('document-file')]) Object.assign(field, { onclick: () => { field.value = '' }, oncancel: check })
check()
