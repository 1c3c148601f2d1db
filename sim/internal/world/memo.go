package world

import (
	"crypto/ed25519"
	"crypto/sha256"
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/report"
)

// Kinds of shared computations, as counted by [World.Memo].
const (
	memoEntry       = "entry"        // parsed and verified
	memoCheckpoint  = "checkpoint"   // signature verified
	memoCosignature = "cosignature"  // signature verified
	memoCertificate = "certificate"  // signatures of a quorum verified
	memoEvidence    = "evidence"     // both signatures verified
	memoPattern     = "pattern"      // parsed and verified
	memoReexecution = "re-execution" // of an entry
	memoStateHash   = "state hash"   // computed and compared
	memoCertified   = "certified"    // certificate recorded in a state
	memoSignature   = "signature"    // of a heartbeat, digest or roster, verified
)

const memoMax = 1 << 14 // entries in each cache

// memoCount says how often something was computed, and how often an earlier result was used instead.
type memoCount struct{ Real, Memoized int64 }

// memo shares the results of computations that every node would do with the same bytes. A key is a hash of everything
// that the result depends on. Only successful results are stored.
type memo struct {
	seeds [2]maphash.Seed // of fingerprints

	frames      follow.FrameCache
	patterns    lru.Cache[fingerprint, *pci.Envelope]
	statements  lru.Cache[statementKey, *attest.Statement]
	shared      lru.Cache[sharedKey, *attest.Statement] // like statements, for data that Share has returned
	entries     lru.Cache[entryKey, *entry.Entry]
	signatures  lru.Cache[signatureKey, bool]
	messages    lru.Cache[string, []byte]                    // gossip messages of at least sharedBytesMin, by ID
	directories lru.Cache[[sha256.Size]byte, *p2p.Directory] // by digest of the document

	mu      sync.Mutex // guards the fields below
	counts  map[string]memoCount
	ledgers map[ledgerKey]*sharedLedger
}

type signatureKey struct {
	public    [32]byte
	signature string
	message   fingerprint
}

// statementKey identifies a message under a federation document.
type statementKey struct {
	document [sha256.Size]byte
	data     fingerprint
}

// sharedKey identifies data by its address. Shared data exists only once.
type sharedKey struct {
	document [sha256.Size]byte
	first    *byte
	size     int
}

type entryKey struct {
	data   fingerprint
	verify bool
}

// fingerprint identifies data within one world by 128 bits. It is much faster than SHA-256, and no simulated Byzantine
// region knows the seeds.
type fingerprint [2]uint64

func (m *memo) fingerprint(data []byte) fingerprint {
	return fingerprint{maphash.Bytes(m.seeds[0], data), maphash.Bytes(m.seeds[1], data)}
}

// extend returns the fingerprint of an input after a further part of some kind.
func (m *memo) extend(input fingerprint, kind string, data []byte) fingerprint {
	next := struct {
		input, data fingerprint
		kind        string
	}{input, m.fingerprint(data), kind}
	return fingerprint{maphash.Comparable(m.seeds[0], next), maphash.Comparable(m.seeds[1], next)}
}

func newMemo() *memo {
	return &memo{
		seeds:       [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()},
		patterns:    newCache[fingerprint, *pci.Envelope](),
		statements:  newCache[statementKey, *attest.Statement](),
		shared:      newCache[sharedKey, *attest.Statement](),
		entries:     newCache[entryKey, *entry.Entry](),
		signatures:  newCache[signatureKey, bool](),
		messages:    newCache[string, []byte](),
		directories: newCache[[sha256.Size]byte, *p2p.Directory](),
		counts:      map[string]memoCount{},
		ledgers:     map[ledgerKey]*sharedLedger{},
	}
}

// nodeMemo returns the memo for the configuration of a node with the given disk.
func (m *memo) nodeMemo(on *mount, shareLedgers bool) node.Memo {
	f := node.Memo{
		OpenEntries:   m.OpenEntries,
		OpenStatement: m.OpenStatement,
		OpenPattern:   m.OpenPattern,
		Directory:     m.Directory,
		Verify:        m.Verify,
		Share:         m.Share,
		Frames:        &m.frames,
	}
	if shareLedgers {
		f.OpenMirror = func(dir string, cfg fsm.Config) (follow.MirrorReplica, error) {
			return m.openMirror(on, dir, cfg)
		}
		f.OpenReadReplicaState = func(dir string, cfg fsm.Config) (node.ReadReplicaState, error) {
			return m.openReadReplicaState(on, dir, cfg)
		}
	}

	return f
}

// SharesLedgers reports whether nodes share the mirrors of ledgers that they all have.
func (w *World) SharesLedgers() bool { return !w.Config.NoMemo && !w.Config.OwnLedgers }

// Memo returns the counts, sorted by kind. With [Config.NoMemo], nothing is counted.
func (w *World) Memo() (list []report.Memo) {
	w.memo.mu.Lock()
	defer w.memo.mu.Unlock()
	for _, kind := range slices.Sorted(maps.Keys(w.memo.counts)) {
		list = append(list, report.Memo{
			Kind:     kind,
			Real:     w.memo.counts[kind].Real,
			Memoized: w.memo.counts[kind].Memoized,
		})
	}
	return list
}

func (m *memo) count(kind string, computed, reused int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.counts[kind]
	m.counts[kind] = memoCount{c.Real + int64(computed), c.Memoized + int64(reused)}
}

// OpenStatement does the same as [attest.Open]. It stores only the frequent kinds of statements.
func (m *memo) OpenStatement(data []byte, doc *federation.Document) (*attest.Statement, error) {
	var address sharedKey
	if len(data) >= sharedBytesMin {
		address = sharedKey{doc.Digest(), &data[0], len(data)}
	}

	var key statementKey
	s, known := m.shared.Get(address) // saves the hash of a long certificate
	if !known {
		key = statementKey{doc.Digest(), m.fingerprint(data)}
		s, known = m.statements.Get(key)
	}
	if known {
		m.count(memoKind(s.Kind), 0, 1)
		return new(*s), nil
	}

	s, err := attest.Open(data, doc)
	if err != nil || memoKind(s.Kind) == "" {
		return s, err
	}

	m.count(memoKind(s.Kind), 1, 0)
	m.statements.Add(key, s)
	if address.size > 0 {
		m.shared.Add(address, s)
	}
	return new(*s), nil
}

// memoKind returns the name under which statements of a kind are counted, or "" if they are too rare to be stored.
func memoKind(kind attest.Kind) string {
	switch kind {
	case attest.KindCheckpoint:
		return memoCheckpoint
	case attest.KindCosignature:
		return memoCosignature
	case attest.KindCertificate:
		return memoCertificate
	case attest.KindEvidence:
		return memoEvidence
	default:
		return ""
	}
}

// OpenPattern does the same as [patterns.Open].
func (m *memo) OpenPattern(payload []byte) (*pci.Envelope, error) {
	key := m.fingerprint(payload)
	if env, ok := m.patterns.Get(key); ok {
		m.count(memoPattern, 0, 1)
		return env, nil
	}

	env, err := patterns.Open(payload)
	if err != nil {
		return nil, err
	}
	m.count(memoPattern, 1, 0)
	m.patterns.Add(key, env)
	return env, nil
}

// OpenEntries does the same as [follow.ParseEntries].
func (m *memo) OpenEntries(entries [][]byte, verify bool) (parsed []*entry.Entry, good int, flaw error) {
	// Known entries are reused up to the first unknown one. The rest is parsed, and its good part is stored.
	key := func(entry []byte) entryKey { return entryKey{m.fingerprint(entry), verify} }
	for _, entry := range entries {
		e, ok := m.entries.Get(key(entry))
		if !ok {
			break
		}
		parsed = append(parsed, e)
	}

	known := len(parsed)
	if known < len(entries) {
		var rest []*entry.Entry
		rest, good, flaw = follow.ParseEntries(entries[known:], verify)
		parsed = append(parsed, rest...)
	}

	for i := known; i < known+good; i++ {
		m.entries.Add(key(entries[i]), parsed[i])
	}

	m.count(memoEntry, good, known)
	return parsed, known + good, flaw
}

// Directory does the same as [p2p.NewDirectory].
func (m *memo) Directory(doc *federation.Document) *p2p.Directory {
	d, ok := m.directories.Get(doc.Digest())
	if !ok {
		d = p2p.NewDirectory(doc)
		m.directories.Add(doc.Digest(), d)
	}
	return d
}

// Verify does the same as ed25519.Verify.
func (m *memo) Verify(public [32]byte, message, signature []byte) bool {
	key := signatureKey{public, string(signature), m.fingerprint(message)}
	if _, ok := m.signatures.Get(key); ok {
		m.count(memoSignature, 0, 1)
		return true
	}

	valid := ed25519.Verify(public[:], message, signature)
	if valid {
		m.count(memoSignature, 1, 0)
		m.signatures.Add(key, true)
	}
	return valid
}

// sharedBytesMin is the size from which gossip messages are held once for all nodes. It is below the size of a
// certificate, which every node receives.
const sharedBytesMin = 384

func (m *memo) Share(id string, data []byte) []byte {
	if len(data) < sharedBytesMin {
		return data
	}
	if same, ok := m.messages.Get(id); ok {
		return same
	}
	m.messages.Add(id, data)
	return data
}

func newCache[K comparable, V any]() lru.Cache[K, V] {
	return lru.New[K, V](memoMax)
}
