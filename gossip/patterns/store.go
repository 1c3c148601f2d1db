package patterns

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// Limits.
const (
	Max         = 1024 // patterns in the store
	PerAgentMax = 16   // patterns of one agent
	ListMax     = 1000 // patterns that [Store.List] returns
)

// ErrNotPattern is returned for an envelope that does not contain a valid pattern.
var ErrNotPattern = errors.New("patterns: envelope contains no valid pattern")

// Gossip is the part of [gossip.Router] that the store uses.
type Gossip interface {
	Handle(gossip.Kind, gossip.Handler)
	Announce(t gossip.Topic, payload []byte, until time.Time) error
}

// Validator decides whether a pattern with a valid signature may be kept and relayed. It must return quickly.
type Validator func(ctx context.Context, env *pci.Envelope, p *pattern.Pattern) gossip.Validation

// Config configures a [Store].
type Config struct {
	Gossip   Gossip                // required
	Validate Validator             // required; see [Registered]
	Metrics  prometheus.Registerer // nil: no metrics

	// [Store.ShareResult] and [Store.ShareEntries] need the fields below.
	State   fsm.ViewOpener // of this node's region
	Leading func() bool
	Go      func(func()) // starts a goroutine that the caller waits for when it closes
	Logger  *slog.Logger

	// Summaries need the fields below.
	Region    string
	Document  func() *federation.Document
	Wall      func() time.Time
	CosignKey func() (pci.Signer, error)
	HasParent bool

	// Open replaces [Open] with a caching version. It may be nil.
	Open func(payload []byte) (*pci.Envelope, error)
	// OnAdded is called when the store has grown by a pattern. It must not use the store, and may be nil.
	OnAdded func()
}

type storedPattern struct {
	env     *pci.Envelope
	pattern pattern.Pattern
	impact  float64
}

// compareByImpact orders patterns by impact, a score computed from the agent's claims, greatest first, then by digest.
func compareByImpact(a, b *storedPattern) int {
	x := a.env.Digest()
	y := b.env.Digest()
	return cmp.Or(cmp.Compare(b.impact, a.impact), bytes.Compare(x[:], y[:]))
}

// Store holds the highest-impact patterns, and the latest summary of each region. Its methods are safe for concurrent
// use.
type Store struct {
	cfg               Config
	max, perAgentMax  int
	evicted           prometheus.Counter
	shareSlots        chan struct{} // one slot for each committed pattern that is being shared
	summaryTask       periodic.Task
	pendingParentList atomic.Pointer[[]outcome.ListedPattern] // from the parent federation; not shared yet

	mu        sync.RWMutex
	byImpact  []*storedPattern   // sorted by compareByImpact
	summaries map[string]summary // the latest of each region
}

// New creates an empty store of patterns, the statements that agents share with all nodes, and registers its handler
// with the router. Call it before the router starts.
func New(cfg Config) *Store {
	s := &Store{
		cfg:         cfg,
		max:         Max,
		perAgentMax: PerAgentMax,
		shareSlots:  make(chan struct{}, sharingMax),
		summaries:   map[string]summary{},
	}

	m := instrument.New(cfg.Metrics, "bizra_gossip", nil)
	s.evicted = m.Counter("patterns_dropped_total",
		"Patterns dropped or evicted in favor of newer or higher-impact patterns.")
	m.GaugeFunc("patterns", "Number of patterns in the store.", func() float64 { return float64(s.Len()) })
	cfg.Gossip.Handle(gossip.Patterns, gossip.Handler{Validate: s.validateMessage, Deliver: s.deliverMessage})
	return s
}

// parsePattern extracts the pattern, a statement that an agent shares with all nodes, from its signed envelope. It also
// computes the impact, the score by which the store ranks patterns. Errors wrap [ErrNotPattern].
func parsePattern(env *pci.Envelope) (*storedPattern, error) {
	if env.Payload.Action != action.PatternElevate {
		return nil, fmt.Errorf("%w: the action is %q", ErrNotPattern, env.Payload.Action)
	}
	p, err := pattern.ReadData(env.Payload.Data)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotPattern, err)
	}
	return &storedPattern{env: env, pattern: p, impact: p.Impact()}, nil
}

// Open decodes a message and verifies its signature.
func Open(payload []byte) (*pci.Envelope, error) {
	env, err := pci.DecodeCanonical(payload)
	if err != nil {
		return nil, err
	}
	if err := env.Verify(); err != nil {
		return nil, err
	}
	return env, nil
}

// decodeEnvelope decodes a payload with [Config.Open] if that is set, and otherwise with open. Config.Open has a cache,
// so that all nodes in one process share the same envelope.
func (s *Store) decodeEnvelope(open func([]byte) (*pci.Envelope, error), payload []byte) (*pci.Envelope, error) {
	if s.cfg.Open != nil {
		return s.cfg.Open(payload)
	}
	return open(payload)
}

// validateMessage is the gossip validator for patterns (statements that agents share with all nodes), and for each
// region's summary of them. It rejects a payload with a bad encoding, signature or action. [Config.Validate] decides
// about a well-formed pattern.
func (s *Store) validateMessage(ctx context.Context, _ gossip.Topic, payload []byte) gossip.Validation {
	env, err := s.decodeEnvelope(Open, payload)
	if err != nil {
		return gossip.Validation{Result: gossip.Reject, Why: err.Error()}
	}
	if env.Payload.Action == actionSummary {
		return s.validateSummary(env)
	}
	if env.Payload.Action != action.PatternElevate {
		return gossip.Validation{Result: gossip.Reject, Why: ErrNotPattern.Error()}
	}

	parsed, err := parsePattern(env)
	if err != nil {
		// Another region may use a newer state version, with another format.
		return gossip.Validation{Result: gossip.Ignore}
	}

	// A finder, a key that is trusted to report prompt injections, has a separate rate limit for relaying, so that a
	// flood from other agents cannot exhaust it.
	result := s.cfg.Validate(ctx, env, &parsed.pattern)
	if result.Result == gossip.Accept && s.isFromFinder(parsed) {
		result.RelayLimit = "finder/" + parsed.pattern.Region
	}
	return result
}

// deliverMessage stores an accepted gossip message: an agent's pattern, or a region's summary of its patterns. It
// ignores errors, because validateMessage has already parsed the payload and verified its signature.
func (s *Store) deliverMessage(m gossip.Message) {
	env, err := s.decodeEnvelope(pci.DecodeCanonical, m.Payload)
	if err != nil {
		return
	}

	if env.Payload.Action == actionSummary {
		_ = s.addSummary(env)
	} else {
		_, _ = s.Add(env)
	}
}

// Share stores a pattern, an agent's statement that its region has committed, and announces it to all nodes until the
// given time.
func (s *Store) Share(env *pci.Envelope, until time.Time) error {
	if _, err := s.Add(env); err != nil {
		return err
	}
	if err := s.cfg.Gossip.Announce(gossip.Topic{Kind: gossip.Patterns}, env.Canonical(), until); err != nil {
		return fmt.Errorf("patterns: share %x: %w", env.Digest(), err)
	}
	return nil
}

// Add stores a pattern, a statement that an agent shares with all nodes, in the order of its impact score, and evicts
// another if a limit is exceeded. It reports whether the pattern is in the store afterward, which it is not if it was
// itself the one to evict. The caller must have checked the signature and the agent.
func (s *Store) Add(env *pci.Envelope) (bool, error) {
	added, err := parsePattern(env)
	if err != nil {
		return false, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	i, isStored := slices.BinarySearchFunc(s.byImpact, added, compareByImpact)
	if isStored {
		return true, nil
	}

	s.byImpact = slices.Insert(s.byImpact, i, added)
	ofAgent := slices.DeleteFunc(slices.Clone(s.byImpact), func(other *storedPattern) bool {
		return !isSameAgent(added, other)
	})
	sameName := slices.DeleteFunc(slices.Clone(ofAgent), func(other *storedPattern) bool {
		return other.pattern.Name != added.pattern.Name
	})

	// At most one pattern must be evicted, possibly the new one: the older of an agent's two with the same name, or the
	// one with the least impact, of its agent or of all.
	var dropped *storedPattern
	switch {
	case len(sameName) > 1:
		dropped = slices.MinFunc(sameName, compareByTime)
	case len(ofAgent) > s.perAgentMax && s.isFromFinder(added):
		// A finder, a key that is trusted to report prompt injections, keeps repeating the ones that are current. So
		// its oldest pattern is obsolete, whatever its impact.
		dropped = slices.MinFunc(ofAgent, compareByTime)
	case len(ofAgent) > s.perAgentMax:
		dropped = ofAgent[len(ofAgent)-1]
	case len(s.byImpact) > s.max:
		dropped = s.evictionCandidate()
	default:
		if s.cfg.OnAdded != nil {
			s.cfg.OnAdded()
		}
		return true, nil
	}

	s.byImpact = slices.DeleteFunc(s.byImpact, func(other *storedPattern) bool { return other == dropped })
	s.evicted.Inc()
	return dropped != added, nil
}

// evictionCandidate returns the pattern to drop from a full store: the one with the least impact that is not from a
// finder, or else the last one. Impact is a score computed from the agent's own claims, so any agent could otherwise
// displace the finders, the keys that are trusted to report prompt injections. The caller must hold mu.
func (s *Store) evictionCandidate() *storedPattern {
	for _, stored := range slices.Backward(s.byImpact) {
		if !s.isFromFinder(stored) {
			return stored
		}
	}
	return s.byImpact[len(s.byImpact)-1]
}

// isFromFinder reports whether a pattern is signed by a finder: a key that the federation's policy (its constitution)
// trusts to report prompt injections.
func (s *Store) isFromFinder(stored *storedPattern) bool {
	if s.cfg.Document == nil || s.cfg.Document() == nil {
		return false
	}
	return slices.Contains(s.cfg.Document().Constitution.Finders, hex.EncodeToString(stored.env.Sender.PublicKey[:]))
}

func isSameAgent(a, b *storedPattern) bool {
	sameSender := a.env.Sender.PublicKey == b.env.Sender.PublicKey && a.env.Sender.AgentID == b.env.Sender.AgentID
	return sameSender && a.pattern.Region == b.pattern.Region
}

// compareByTime orders patterns by the agent's timestamp, oldest first, then by digest.
func compareByTime(a, b *storedPattern) int {
	x := a.env.Digest()
	y := b.env.Digest()
	return cmp.Or(cmp.Compare(a.env.TimestampMicros(), b.env.TimestampMicros()), bytes.Compare(x[:], y[:]))
}

// Len returns the number of stored patterns.
func (s *Store) Len() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.byImpact)
}

// Filter selects patterns. An empty field matches every pattern.
type Filter struct {
	Region, Agent, Name string
}

// List returns the patterns (statements that agents share) that match the filter, from both the store and the summaries
// in which regions list theirs. They are sorted by the number of federations below this one in the tree (children) that
// report them, and then by the impact score, which only stored patterns have. It skips the first offset ones and
// returns at most limit, and never more than [ListMax].
func (s *Store) List(f Filter, offset, limit int) []outcome.Pattern {
	type content struct{ name, statement string }
	rows := s.mergeSummaries("")
	isStored := map[content]bool{}

	s.mu.RLock()
	for _, stored := range s.byImpact {
		if f.Name == "" || f.Name == stored.pattern.Name {
			rows = append(rows, stored.toOutcome())
			isStored[content{stored.pattern.Name, stored.pattern.Statement}] = true
		}
	}
	s.mu.RUnlock()

	// An agent's pattern can also be in its region's summary, without a digest. Keep the stored one, which has more
	// detail.
	rows = slices.DeleteFunc(rows, func(p outcome.Pattern) bool {
		isDuplicate := p.From == outcome.FromAgent && p.Digest == "" && isStored[content{p.Name, p.Statement}]
		return isDuplicate || !f.matches(&p)
	})
	slices.SortStableFunc(rows, func(a, b outcome.Pattern) int {
		return cmp.Or(cmp.Compare(b.Children, a.Children), cmp.Compare(b.Impact, a.Impact))
	})

	rows = rows[min(offset, len(rows)):]
	count := max(0, min(limit, ListMax, len(rows)))
	return append([]outcome.Pattern{}, rows[:count]...)
}

func (f Filter) matches(p *outcome.Pattern) bool {
	fits := func(want, got string) bool { return want == "" || want == got }
	return fits(f.Region, p.Region) && fits(f.Agent, p.Agent) && fits(f.Name, p.Name)
}

// Get returns the pattern and the envelope with the given digest.
func (s *Store) Get(digest [32]byte) (outcome.Pattern, *pci.Envelope, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, stored := range s.byImpact {
		if stored.env.Digest() == digest {
			return stored.toOutcome(), stored.env, true
		}
	}
	return outcome.Pattern{}, nil, false
}

// toOutcome converts the pattern to its form in the API.
func (sp *storedPattern) toOutcome() outcome.Pattern {
	digest := sp.env.Digest()
	return outcome.Pattern{
		From:         outcome.FromAgent,
		Digest:       hex.EncodeToString(digest[:]),
		Region:       sp.pattern.Region,
		Agent:        sp.env.Sender.AgentID,
		Key:          hex.EncodeToString(sp.env.Sender.PublicKey[:]),
		Name:         sp.pattern.Name,
		Statement:    sp.pattern.Statement,
		Session:      sp.pattern.Session,
		Belief:       sp.pattern.Belief,
		Entropy:      sp.pattern.Entropy,
		Potential:    sp.pattern.Potential,
		Observations: sp.pattern.Observations,
		Impact:       sp.impact,
		Elevated:     sp.env.Timestamp,
	}
}
