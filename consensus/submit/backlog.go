package submit

import (
	"maps"

	"github.com/bizra/bizra/pci"
)

// backlogMax is the room for submissions that wait for analysis, in units of [cost]. It is less than what one source
// may have in flight, because all clients of a follower are one source on the leader.
const backlogMax = inFlightProofsMax / sourceShare * 3 / 4

// backlog has the submissions that wait for analysis. Queue.mu guards it.
type backlog struct {
	total     int
	byAccount map[string]int
	byPayer   map[payer]int
	links     map[[32]byte]link // by the digest of a waiting proof, which the next step of its session names
	recent    recentProofs
}

// hold is a submission in the backlog.
type hold struct {
	payers map[payer]bool
	load   int // of each payer
	links  map[[32]byte]link
	after  []*hold // have proofs on which it builds, so it must not overtake them
	ended  chan struct{}
}

// link is a waiting proof on which another one may build.
type link struct {
	in     *hold
	signer [32]byte
	payer  payer
}

func newBacklog() backlog {
	return backlog{byAccount: map[string]int{}, byPayer: map[payer]int{}, links: map[[32]byte]link{}}
}

// plan decides who pays for a submission, and what it waits for. It returns nil if the submission need not wait.
func (b *backlog) plan(sub *submission) *hold {
	var held *hold
	for i, env := range sub.envelopes {
		if env == nil {
			continue
		}

		its := &sub.tasks[i]
		parent := b.parentOf(env, held)
		if its.policy == nil && parent.in == nil {
			continue
		}

		if held == nil {
			held = &hold{payers: map[payer]bool{}, links: map[[32]byte]link{}, ended: make(chan struct{})}
		}
		if parent.in != nil && parent.in != held {
			held.after = append(held.after, parent.in)
		}
		if its.policy == nil {
			its.payer = parent.payer
		}

		// A replay must neither cost its signer time, nor make the signer's next step wait.
		if b.recent.add(env.Digest()) {
			held.links[env.Digest()] = link{in: held, signer: env.Sender.PublicKey, payer: its.payer}
		} else {
			its.payer = payer{repeatsAccount, its.payer.account}
		}
		held.payers[its.payer] = true
	}

	// All proofs of the submission take room while it waits.
	if held != nil {
		held.load = (len(sub.raw) + sub.bytes/costBytes) / len(held.payers)
	}
	return held
}

// parentOf returns the waiting proof of the same signer on which a proof builds, or the zero link. own may be nil.
func (b *backlog) parentOf(env *pci.Envelope, own *hold) link {
	var tip [32]byte
	if !pci.DecodeHex(tip[:], env.Payload.StateHash) {
		return link{}
	}

	parent, found := b.links[tip]
	if !found && own != nil {
		parent = own.links[tip]
	}
	if parent.signer != env.Sender.PublicKey {
		return link{}
	}
	return parent
}

// add adds a submission, unless one of its payers has too much waiting. An account may hold as much as is still free,
// and one of its read replicas half of that. So busy accounts leave room for the next one.
func (b *backlog) add(held *hold) bool {
	free := max(backlogMax-b.total, 0)
	for by := range held.payers {
		if b.byAccount[by.account] > free || b.byPayer[by] > free/2 {
			return false
		}
	}

	b.count(held, held.load)
	maps.Copy(b.links, held.links)
	return true
}

func (b *backlog) remove(held *hold) {
	b.count(held, -held.load)
	for digest := range held.links {
		delete(b.links, digest)
	}
	close(held.ended)
}

func (b *backlog) count(held *hold, load int) {
	for by := range held.payers {
		b.total += load
		addCount(b.byAccount, by.account, load)
		addCount(b.byPayer, by, load)
	}
}

func addCount[K comparable](counts map[K]int, key K, change int) {
	counts[key] += change
	if counts[key] == 0 {
		delete(counts, key)
	}
}
