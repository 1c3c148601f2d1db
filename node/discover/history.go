// Package discover lets a client that has no ledger find the current voters of a region. The client trusts one
// federation document, and the operators that it lists. Every node serves the operators' proofs that changed the voters
// or the document, and the addresses of the voters. The client verifies the proofs, so a member cannot pass for a
// voter. Addresses are only hints, because a node proves its key when it is dialed. A client learns of a removal only
// when it reaches a voter that knows of it.
package discover

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

// clockSkew is how much the timestamps of two proofs may contradict their order in the ledger.
const clockSkew = 5 * time.Minute

// change is an entry of the ledger that changed the voters, the document, or both.
type change struct {
	// Operators may approve a document in separate proofs.
	Proofs   [][]byte `cbor:"1,keyasint,omitempty" json:"proofs,omitempty"`
	Document []byte   `cbor:"2,keyasint,omitempty" json:"document,omitempty"` // that came in force
}

// id identifies a change. A document counts once, whichever proofs come with it.
func (c change) id() [32]byte {
	if len(c.Document) > 0 {
		return federation.DigestOf(c.Document)
	}
	return sha256.Sum256(slices.Concat(c.Proofs...))
}

func (c change) size() int {
	n := len(c.Document)
	for _, p := range c.Proofs {
		n += len(p)
	}
	return n
}

// history has the changes that a client has verified, and their result. It only grows: a restored region has lost
// entries, and the client must not forget with it whom the operators have removed.
type history struct {
	region  string
	trusted [32]byte         // digest of the document that the client trusts
	retired []federation.Key // by that document
	changes []change

	seen      map[[32]byte]bool
	document  *federation.Document    // the newest; nil before the first
	votes     map[federation.Key]bool // false for a removed voter
	recovered time.Time               // when the region was last recovered
}

func newHistory(trusted *federation.Document, region string) *history {
	h := &history{
		region:  region,
		trusted: trusted.Digest(),
		seen:    map[[32]byte]bool{},
		votes:   map[federation.Key]bool{},
	}
	if r, ok := trusted.Region(region); ok {
		h.retired = r.Retired
	}
	if trusted.Version == 1 {
		h.apply(change{Document: trusted.Canonical()})
	}
	return h
}

// with returns a copy that also has those of the changes that are new and valid.
func (h *history) with(changes []change) *history {
	next := *h
	next.changes = slices.Clone(h.changes)
	next.seen = maps.Clone(h.seen)
	next.votes = maps.Clone(h.votes)
	for _, c := range changes {
		next.apply(c)
	}
	return &next
}

// isVoter reports whether a node votes. Nothing counts before the documents have led to the trusted one.
func (h *history) isVoter(node federation.Key) bool {
	return h.seen[h.trusted] && h.votes[node] && !slices.Contains(h.retired, node)
}

func (h *history) apply(c change) {
	if h.seen[c.id()] {
		return
	}

	var proofs []*pci.Envelope
	for _, text := range c.Proofs {
		p, err := pci.Decode(text)
		if err != nil || p.Verify() != nil {
			return
		}
		proofs = append(proofs, p)
	}

	changesVoters := len(proofs) == 1 && h.signed(proofs) // by the operators before the change
	if len(c.Document) > 0 && !h.adopt(c.Document, proofs) {
		return
	}
	if len(c.Document) == 0 && !changesVoters {
		return
	}
	if changesVoters {
		h.changeVoters(proofs[0])
	}
	h.seen[c.id()] = true
	h.changes = append(h.changes, c)
}

// adopt makes a document the newest, if it is valid. The documents before the trusted one must lead to it by their
// digests. A later one that changes the region's operators needs their signatures. It need not follow the newest, which
// a restored region may have lost.
func (h *history) adopt(data []byte, proofs []*pci.Envelope) bool {
	next, err := federation.Parse(data)
	if err != nil {
		return false
	}

	now, ok := next.Region(h.region)
	if !ok {
		return false
	}
	if h.document == nil {
		for _, v := range now.Voters {
			h.votes[v.NodeKey] = true
		}
		h.document = next
		return true
	}

	if h.seen[h.trusted] {
		was, _ := h.document.Region(h.region)
		same := slices.Equal(was.Operators, now.Operators) &&
			was.OperatorsNeeded == now.OperatorsNeeded &&
			was.RecoveryKey == now.RecoveryKey
		digest := fmt.Sprintf("%x", next.Digest())
		forOther := func(p *pci.Envelope) bool { return p.Payload.Data.At("digest").String() != digest }
		ok = same || h.signed(slices.DeleteFunc(slices.Clone(proofs), forOther))
	} else {
		ok = next.Previous == h.document.Digest()
	}

	if ok {
		h.document = next
	}
	return ok
}

// signed reports whether the proofs together have the signatures of enough operators, or that of the recovery key.
func (h *history) signed(proofs []*pci.Envelope) bool {
	if h.document == nil {
		return false
	}

	r, _ := h.document.Region(h.region)
	operators := map[federation.Key]bool{}
	for _, p := range proofs {
		sender := federation.Key(p.Sender.PublicKey)
		data := p.Payload.Data
		if data.At("region").String() != h.region {
			continue
		}
		if r.IsRecoveryKey(sender) {
			return true
		}
		if r.IsOperator(sender) {
			cosigners := federation.ReadCosigners(pci.ReadObject(data))
			for _, k := range append(h.document.Cosigned(h.region, p.Payload.Action, data, cosigners), sender) {
				operators[k] = true
			}
		}
	}

	return int64(len(operators)) >= max(r.OperatorsNeeded, 1)
}

func (h *history) changeVoters(p *pci.Envelope) {
	key := func(name string) federation.Key {
		k, _ := federation.ParseKey(p.Payload.Data.At(name).String()) // no node has the zero key
		return k
	}
	at := time.UnixMicro(p.TimestampMicros())
	op := p.Payload.Data.At("op").String()
	switch {
	case at.Before(h.recovered.Add(-clockSkew)): // the region has lost this entry
	case p.Payload.Action == action.RegionRecover:
		for node := range h.votes {
			h.votes[node] = false
		}
		h.votes[key("survivor")] = true
		h.recovered = at
	case p.Payload.Action != action.RegionVoter:
	case op == fsm.VoterRemove:
		h.votes[key("node")] = false
	case op == fsm.VoterReplace:
		h.votes[key("replaces")] = false
		fallthrough
	case op == fsm.VoterAdd:
		if _, known := h.votes[key("node")]; !known { // a removed voter never returns
			h.votes[key("node")] = true
		}
	}
}
