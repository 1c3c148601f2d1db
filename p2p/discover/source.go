package discover

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrNoLedger means that a node has no ledger to read at the moment.
var ErrNoLedger = errors.New("the node currently has no ledger")

// Ledger is the part of a consistent view of a node's ledger that a [Source] reads.
type Ledger interface {
	// Region returns the name of the ledger's region.
	Region() string
	// Document returns the active federation document.
	Document() (*federation.Document, error)
	// GenerationID returns an id that changes with each recovery of the region.
	GenerationID() (string, error)
	// Voters returns the current voters, or none if the ledger is empty.
	Voters() ([]federation.Voter, error)
	// VoterChanges returns the indexes of the entries that added the current voters or removed former ones.
	VoterChanges() ([]int64, error)
	// Entry returns the entry at an index.
	Entry(index int64) (*entry.Entry, error)
	// NextDocument finds the first entry, at index from or later, that names a document.
	NextDocument(from int64) (index int64, digest [32]byte, found bool, err error)
	// DocumentText returns the canonical form of a document that an entry names.
	DocumentText(digest [32]byte) ([]byte, error)
}

// Source serves the voter history in a node's ledger. It reads and signs the history once per change, however often it
// is requested. It is safe for concurrent use.
type Source struct {
	// Read calls a function with the node's ledger, or returns [ErrNoLedger].
	Read func(func(Ledger) error) error
	// LogKey returns the region's log key. It must fail on a read replica, whose ledger may come from an untrusted
	// peer.
	LogKey func() (pci.Signer, error)

	mu     sync.Mutex
	cached *ledgerHistory
}

// ledgerHistory is a snapshot of the voter history in a node's own ledger.
type ledgerHistory struct {
	version  string // differs whenever the changes do
	region   string
	document *federation.Document // the active one
	voters   []federation.Voter
	changes  []change
	head     head // guarded by Source.mu, because it is signed lazily

	// verified applies the changes on first use, and returns the result. Most nodes never need it.
	verified func() *history
}

// Respond serves the voter history, the signed changes of this region's voters, as a [p2p.VoterSource]. If from is
// negative, it returns the head, which lists the digests of all changes, and the voters' addresses. Otherwise it
// returns the page of changes that starts at from.
func (s *Source) Respond(from int64, addresses func(peer.ID) []string) ([]byte, error) {
	h, err := s.currentHistory()
	if err != nil {
		return nil, err
	}

	var res response
	switch {
	case h == nil: // no ledger yet; the bootstrap voters are in the document
	case from < 0:
		res.Head = s.signedHead(h)
		res.Voters = h.addressHints(addresses)
	default:
		res.Changes = pageOf(h.changes, from)
	}
	return cbor.Marshal(res)
}

// pageOf returns one page of a voter history: the changes from position from on, up to and including the one with which
// their size reaches pageBytes.
func pageOf(changes []change, from int64) []change {
	rest := changes[min(from, int64(len(changes))):]
	count := 0
	for size := 0; count < len(rest) && size < pageBytes; count++ {
		size += rest[count].size()
	}
	return rest[:count]
}

// addressHints returns the addresses of each current voter: those that this node knows, then those in the ledger.
func (h *ledgerHistory) addressHints(addresses func(peer.ID) []string) (hints []addressHint) {
	for _, v := range h.voters {
		hints = append(hints, addressHint{v.NodeKey[:], slices.Concat(addresses(p2p.PeerID(v.NodeKey)), v.Addresses)})
	}
	return hints
}

// documentDigests returns the digests of all federation documents that have been active. h may be nil.
func (h *ledgerHistory) documentDigests() (digests [][32]byte) {
	if h == nil {
		return nil
	}
	for _, change := range h.changes {
		if len(change.Document) > 0 {
			digests = append(digests, change.id())
		}
	}
	return digests
}

// Documents returns the digests of all federation documents that have been active in the node's ledger. A peer that
// proves that it knows one may query this node; see [p2p.PeerManagerConfig.Documents].
func (s *Source) Documents() p2p.Known {
	h, _ := s.currentHistory() // without a ledger, a node recognizes only its current document
	return h.documentDigests()
}

// Digest returns a hash of all removals of voters in hexadecimal, or "" if there has been none. An invitation carries
// it as [Pin.History], so that a removed voter cannot hide its removal from the invitee.
func (s *Source) Digest() (string, error) {
	h, err := s.currentHistory()

	// A single change is the region's first federation document, so there is nothing to verify.
	if h == nil || len(h.changes) == 1 || h.verified().removalsDigest == [32]byte{} {
		return "", err
	}
	return fmt.Sprintf("%x", h.verified().removalsDigest), nil
}

// signedHead returns the head of h, the list of the digests of its changes. It signs it on first use if this node has
// the region's signing key (log key). Otherwise the head is unsigned, and its receiver can use only the addresses that
// come with it.
func (s *Source) signedHead(h *ledgerHistory) head {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.head.Signature != nil {
		return h.head
	}

	// While a voter replays its Raft log, its key may be newer than its ledger. That key must not sign an old history.
	own, listed := h.document.Region(h.region)
	if key, err := s.LogKey(); err == nil && listed && key.Public() == own.LogKey {
		_ = h.head.sign(h.region, key) // the node's status reports a key that fails to sign
	}
	return h.head
}

// currentHistory returns the changes of the voters and the federation document in the node's ledger, or nil if the
// ledger is missing or empty.
func (s *Source) currentHistory() (*ledgerHistory, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	err := s.Read(s.refreshCache)
	if errors.Is(err, ErrNoLedger) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the voter history: %w", err)
	}
	return s.cached, nil
}

// refreshCache rereads the voter history from the ledger, unless the federation document, the entries that changed the
// voters, and the generation, which changes with each disaster recovery, are the same as in the cached one. The caller
// must hold mu.
func (s *Source) refreshCache(ledger Ledger) error {
	voters, err := ledger.Voters()
	if err != nil || len(voters) == 0 {
		s.cached = nil
		return err
	}

	document, err1 := ledger.Document()
	indexes, err2 := ledger.VoterChanges()
	generation, err3 := ledger.GenerationID()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	version := fmt.Sprint(document.Digest(), indexes, generation)
	if s.cached != nil && s.cached.version == version {
		return nil
	}

	changes, err := readChanges(ledger, indexes)
	if err != nil {
		return err
	}

	region := ledger.Region()
	s.cached = &ledgerHistory{
		version:  version,
		region:   region,
		document: document,
		voters:   voters,
		changes:  changes,
		head:     headOf(changes),
		verified: sync.OnceValue(func() *history { return newHistory(document, region).withChanges(changes) }),
	}
	return nil
}

// readChanges returns a ledger's voter history in order: the entries that activated a federation document, and those at
// indexes, which changed the voters.
func readChanges(ledger Ledger, indexes []int64) (changes []change, err error) {
	byIndex, err := readDocumentChanges(ledger)
	if err != nil {
		return nil, err
	}

	for _, index := range indexes {
		// One entry can change both the document and the voters.
		if _, has := byIndex[index]; has {
			continue
		}
		e, err := ledger.Entry(index)
		if err != nil {
			return nil, err
		}
		if e.Envelope != nil {
			byIndex[index] = change{Proofs: [][]byte{e.Envelope.Canonical()}}
		}
	}

	for _, index := range slices.Sorted(maps.Keys(byIndex)) {
		changes = append(changes, byIndex[index])
	}
	return changes, nil
}

// readDocumentChanges returns a change for each entry that has activated a federation document, by the entry's index.
// Each includes the operators' proofs that have named that document so far, because operators may approve it in
// separate entries.
func readDocumentChanges(ledger Ledger) (map[int64]change, error) {
	changes := map[int64]change{}
	proofs := map[[32]byte][][]byte{}
	for next := int64(0); ; {
		index, digest, found, err := ledger.NextDocument(next)
		if err != nil || !found {
			return changes, err
		}

		next = index + 1
		e, err := ledger.Entry(index)
		if err != nil {
			return nil, err
		}
		if e.Envelope != nil && len(proofs[digest]) < federation.OperatorsMax {
			proofs[digest] = append(proofs[digest], e.Envelope.Canonical())
		}
		if _, activates := e.Activates(); activates {
			if changes[index], err = activationChange(ledger, e, digest, proofs[digest]); err != nil {
				return nil, err
			}
		}
	}
}

// activationChange returns the item of the voter history for an entry that activates a federation document. If the
// regions have chosen the document jointly, it includes their decision, without which a client cannot verify that the
// document follows the previous one.
func activationChange(ledger Ledger, e *entry.Entry, digest [32]byte, proofs [][]byte) (change, error) {
	document, err := ledger.DocumentText(digest)
	if err != nil {
		return change{}, err
	}

	c := change{Proofs: proofs, Document: slices.Clone(document)}
	if e.Kind == entry.KindDocument {
		c.Decision, err = p2p.Marshal(e.Adoption(document).Decision)
	}
	return c, err
}
