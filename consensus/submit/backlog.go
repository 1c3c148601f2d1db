package submit

import (
	"maps"

	"github.com/bizra/bizra/pci"
)

// backlogMax is the room for submissions that wait for analysis, in units of [proofCost]. It is less than what one
// source may have in flight, because all clients of a follower are one source on the leader.
const backlogMax = inFlightProofsMax / sourceShare * 3 / 4

// backlog has the submissions that wait for analysis. Queue.mu guards it.
type backlog struct {
	total     int
	byAccount map[string]int
	byPayer   map[payer]int
	proofs    map[[32]byte]waitingProof // by the digest of a waiting proof, which the next step of its session names
	recent    recentProofs
}

// backlogItem is a submission in the backlog.
type backlogItem struct {
	payers       map[payer]bool
	load         int // of each payer
	proofs       map[[32]byte]waitingProof
	dependencies []*backlogItem // have proofs on which it builds, so it must not overtake them
	done         chan struct{}
}

// waitingProof is a waiting proof on which another one may build.
type waitingProof struct {
	item   *backlogItem
	signer [32]byte
	payer  payer
}

func newBacklog() backlog {
	return backlog{byAccount: map[string]int{}, byPayer: map[payer]int{}, proofs: map[[32]byte]waitingProof{}}
}

// planItem decides who pays for a submission, and what it waits for. It returns nil if the submission need not wait.
func (b *backlog) planItem(sub *submission) *backlogItem {
	var item *backlogItem
	for i, env := range sub.envelopes {
		if env == nil {
			continue
		}

		task := &sub.tasks[i]
		parent := b.parentOf(env, item)
		if task.policy == nil && parent.item == nil {
			continue
		}

		if item == nil {
			item = &backlogItem{
				payers: map[payer]bool{},
				proofs: map[[32]byte]waitingProof{},
				done:   make(chan struct{}),
			}
		}
		if parent.item != nil && parent.item != item {
			item.dependencies = append(item.dependencies, parent.item)
		}
		if task.policy == nil {
			task.payer = parent.payer
		}

		// A replay must neither cost its signer time, nor make the signer's next step wait.
		if b.recent.add(env.Digest()) {
			item.proofs[env.Digest()] = waitingProof{item: item, signer: env.Sender.PublicKey, payer: task.payer}
		} else {
			task.payer = payer{replaysAccount, task.payer.account}
		}
		item.payers[task.payer] = true
	}

	// All proofs of the submission take room while it waits.
	if item != nil {
		item.load = (len(sub.raw) + sub.bytes/costBytes) / len(item.payers)
	}
	return item
}

// parentOf returns the waiting proof of the same signer on which a proof builds, or the zero link. own may be nil.
func (b *backlog) parentOf(env *pci.Envelope, current *backlogItem) waitingProof {
	var tip [32]byte
	if !pci.DecodeHex(tip[:], env.Payload.StateHash) {
		return waitingProof{}
	}

	parent, found := b.proofs[tip]
	if !found && current != nil {
		parent = current.proofs[tip]
	}
	if parent.signer != env.Sender.PublicKey {
		return waitingProof{}
	}
	return parent
}

// tryAdd adds a submission, unless one of its payers has too much waiting. An account may hold as much as is still
// free, and one of its read replicas half of that. So busy accounts leave room for the next one.
func (b *backlog) tryAdd(item *backlogItem) bool {
	free := max(backlogMax-b.total, 0)
	for p := range item.payers {
		if b.byAccount[p.account] > free || b.byPayer[p] > free/2 {
			return false
		}
	}

	b.addLoad(item, item.load)
	maps.Copy(b.proofs, item.proofs)
	return true
}

func (b *backlog) remove(item *backlogItem) {
	b.addLoad(item, -item.load)
	for digest := range item.proofs {
		delete(b.proofs, digest)
	}
	close(item.done)
}

func (b *backlog) addLoad(item *backlogItem, load int) {
	for p := range item.payers {
		b.total += load
		addCount(b.byAccount, p.account, load)
		addCount(b.byPayer, p, load)
	}
}

func addCount[K comparable](counts map[K]int, key K, delta int) {
	counts[key] += delta
	if counts[key] == 0 {
		delete(counts, key)
	}
}
