package submit

import (
	"maps"

	"github.com/bizra/bizra/pci"
)

// backlogMax is the capacity for submissions that wait for analysis, in units of [proofCost]. It is less than what one
// source may have in flight, because all clients of a follower are one source on the leader.
const backlogMax = inFlightProofsMax / sourceShare * 3 / 4

// backlog tracks the submissions that wait for analysis: how much capacity each payer uses, and which submissions must
// stay in order. Queue.mu guards it.
type backlog struct {
	total          int // load of all payers
	byAccount      map[string]int
	byPayer        map[payer]int
	proofs         map[[32]byte]waitingProof // by digest, which the next step of a session names as its tip
	recentlyQueued recentProofs
}

// backlogItem is a submission in the backlog.
type backlogItem struct {
	payers       map[payer]bool
	load         int                       // charged to each of its payers
	proofs       map[[32]byte]waitingProof // its proofs, by digest
	dependencies []*backlogItem            // contain proofs on which it builds, so it must not overtake them
	done         chan struct{}             // closed when it leaves the backlog
}

// waitingProof is a proof in the backlog, on which a later step may build.
type waitingProof struct {
	item   *backlogItem
	signer [32]byte
	payer  payer
}

func newBacklog() backlog {
	return backlog{byAccount: map[string]int{}, byPayer: map[payer]int{}, proofs: map[[32]byte]waitingProof{}}
}

// planItem returns the item with which a submission waits for the analysis of its tool calls. The item has its payers,
// the accounts whose CPU share and backlog capacity it uses, and the waiting items that it must not overtake, because
// they have the parent steps of its proofs. planItem also updates the payer of each task. It returns nil if no proof
// needs analysis or builds on a waiting one.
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
			// This proof needs no analysis, and waits only to stay behind its parent.
			task.payer = parent.payer
		}

		// Anybody can replay a proof. A replay must neither use its signer's CPU share, nor delay the signer's next
		// step, so a shared account pays for it, and no later step waits for it.
		if b.recentlyQueued.add(env.Digest()) {
			item.proofs[env.Digest()] = waitingProof{item: item, signer: env.Sender.PublicKey, payer: task.payer}
		} else {
			task.payer = payer{replaysAccount, task.payer.account}
		}
		item.payers[task.payer] = true
	}

	// All proofs of the submission use capacity while it waits, even those that need no analysis.
	if item != nil {
		// All proofs of the submission use capacity while it waits, even those that need no analysis. The payers share
		// that load equally.
		item.load = (len(sub.raw) + sub.bytes/bytesPerCostUnit) / len(item.payers)
	}
	return item
}

// parentOf returns the previous step of env's session, if that proof is still waiting for analysis and has the same
// signer. Otherwise it returns the zero value. A step names its parent, the session's tip, by digest in StateHash.
// parentOf also searches current, the submission that is being added, which may be nil.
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

// tryAdd adds a submission to the backlog of waiting analyses and returns true, unless one of its payers, the senders'
// accounts and subaccounts, already has too much waiting. An account may use as much capacity as is still free, and one
// of its subaccounts half of that. So busy accounts always leave some for the next one.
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

// remove takes a submission out of the backlog of waiting analyses. It frees its capacity, and wakes the submissions
// with later steps that had to stay behind it.
func (b *backlog) remove(item *backlogItem) {
	b.addLoad(item, -item.load)
	for digest := range item.proofs {
		delete(b.proofs, digest)
	}
	close(item.done)
}

// addLoad adds load, the backlog capacity that a waiting submission uses, to each subaccount (payer) that shares it, to
// that payer's account and to the total. A negative load frees it.
func (b *backlog) addLoad(item *backlogItem, load int) {
	for p := range item.payers {
		b.total += load
		addCount(b.byAccount, p.account, load)
		addCount(b.byPayer, p, load)
	}
}

// addCount adds delta to a count, and deletes the key when the count reaches zero.
func addCount[K comparable](counts map[K]int, key K, delta int) {
	counts[key] += delta
	if counts[key] == 0 {
		delete(counts, key)
	}
}
