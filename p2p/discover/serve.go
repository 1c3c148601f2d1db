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

// Ledger is a node's ledger at one moment, as far as a [Source] reads it.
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

// Source serves the history in a node's ledger. It reads and signs it once for each change, however often it is asked.
// It is safe for concurrent use.
type Source struct {
	// Read calls a function with the node's ledger, or returns [ErrNoLedger].
	Read func(func(Ledger) error) error
	// LogKey returns the region's log key. It must fail on a member, whose ledger may come from a liar.
	LogKey func() (pci.Signer, error)

	mu   sync.Mutex
	last *committed
}

// committed is the history in a ledger at one moment.
type committed struct {
	state    string // differs if the changes do
	region   string
	document *federation.Document // in force
	voters   []federation.Voter
	changes  []change
	head     head // under Source.mu

	// verified returns the result of the changes. Most nodes never need it.
	verified func() *history
}

// Respond implements [p2p.VoterSource].
func (s *Source) Respond(from int64, addresses func(peer.ID) []string) ([]byte, error) {
	c, err := s.current()
	if err != nil {
		return nil, err
	}

	var res response
	switch {
	case c == nil: // the bootstrap voters of a new region are in the document
	case from < 0:
		res.Head = s.signed(c)
		res.Voters = c.hints(addresses)
	default:
		res.Changes = pageOf(c.changes, from)
	}
	return cbor.Marshal(res)
}

func pageOf(changes []change, from int64) []change {
	rest := changes[min(from, int64(len(changes))):]
	count := 0
	for size := 0; count < len(rest) && size < pageBytes; count++ {
		size += rest[count].size()
	}
	return rest[:count]
}

func (c *committed) hints(addresses func(peer.ID) []string) (hints []hint) {
	for _, v := range c.voters {
		hints = append(hints, hint{v.NodeKey[:], slices.Concat(addresses(p2p.PeerID(v.NodeKey)), v.Addresses)})
	}
	return hints
}

// documents returns the digests of the documents that have been in force. c may be nil.
func (c *committed) documents() (digests [][32]byte) {
	if c == nil {
		return nil
	}
	for _, change := range c.changes {
		if len(change.Document) > 0 {
			digests = append(digests, change.id())
		}
	}
	return digests
}

// Documents implements [p2p.PeerManagerConfig.Documents].
func (s *Source) Documents() p2p.Known {
	c, _ := s.current() // without a ledger, a node recognizes only its current document
	return c.documents()
}

// Digest returns [Pin.History] in hexadecimal digits, or "" if the region has never removed a voter.
func (s *Source) Digest() (string, error) {
	c, err := s.current()
	if c == nil || len(c.changes) == 1 || c.verified().removals == [32]byte{} {
		return "", err
	}
	return fmt.Sprintf("%x", c.verified().removals), nil
}

// signed returns the head, with a signature if this node can make one. Without one, the caller learns only addresses.
func (s *Source) signed(c *committed) head {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.head.Signature != nil {
		return c.head
	}

	// While a voter replays its log, it has a newer key than its ledger. That key must not sign an old history.
	own, listed := c.document.Region(c.region)
	if key, err := s.LogKey(); err == nil && listed && key.Public() == own.LogKey {
		_ = c.head.sign(c.region, key) // the node's status reports a key that does not sign
	}
	return c.head
}

// current returns the history in the node's ledger, or nil if it has no entries.
func (s *Source) current() (*committed, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	err := s.Read(s.update)
	if errors.Is(err, ErrNoLedger) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the voter history: %w", err)
	}
	return s.last, nil
}

func (s *Source) update(v Ledger) error {
	voters, err := v.Voters()
	if err != nil || len(voters) == 0 {
		s.last = nil
		return err
	}

	document, err1 := v.Document()
	indexes, err2 := v.VoterChanges()
	generation, err3 := v.GenerationID()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	state := fmt.Sprint(document.Digest(), indexes, generation)
	if s.last != nil && s.last.state == state {
		return nil
	}

	changes, err := changesIn(v, indexes)
	if err != nil {
		return err
	}

	region := v.Region()
	s.last = &committed{
		state:    state,
		region:   region,
		document: document,
		voters:   voters,
		changes:  changes,
		head:     headOf(changes),
		verified: sync.OnceValue(func() *history { return newHistory(document, region).with(changes) }),
	}
	return nil
}

// changesIn returns the documents of a ledger and its proofs at some indexes, in the ledger's order.
func changesIn(v Ledger, indexes []int64) (changes []change, err error) {
	byIndex, err := documentsIn(v)
	if err != nil {
		return nil, err
	}

	for _, index := range indexes {
		if _, has := byIndex[index]; has {
			continue
		}
		e, err := v.Entry(index)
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

// documentsIn returns the documents that came in force, by index, with the operators' proofs that name them.
func documentsIn(v Ledger) (map[int64]change, error) {
	changes := map[int64]change{}
	proofs := map[[32]byte][][]byte{}
	for next := int64(0); ; {
		index, digest, found, err := v.NextDocument(next)
		if err != nil || !found {
			return changes, err
		}

		next = index + 1
		e, err := v.Entry(index)
		if err != nil {
			return nil, err
		}
		if e.Envelope != nil && len(proofs[digest]) < federation.OperatorsMax {
			proofs[digest] = append(proofs[digest], e.Envelope.Canonical())
		}
		if _, inForce := e.Activates(); inForce {
			if changes[index], err = activation(v, e, digest, proofs[digest]); err != nil {
				return nil, err
			}
		}
	}
}

// activation returns the change for an entry that activates a document.
func activation(v Ledger, e *entry.Entry, digest [32]byte, proofs [][]byte) (change, error) {
	text, err := v.DocumentText(digest)
	if err != nil {
		return change{}, err
	}

	c := change{Proofs: proofs, Document: slices.Clone(text)}
	if e.Kind == entry.KindDocument {
		c.Decision, err = p2p.Marshal(e.Adoption(text).Decision)
	}
	return c, err
}
