// Package fsmtest creates federations for tests: documents with all their private keys, derived from a seed, and agents
// that sign. Only tests import it.
package fsmtest

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// Federation is a document with its private keys.
type Federation struct {
	Document  *federation.Document
	LogKeys   map[string]*pci.PrivateKey   // by region
	Cosign    map[string]*pci.PrivateKey   // by region
	Operators map[string]*pci.PrivateKey   // by region
	Nodes     map[string][]*pci.PrivateKey // by region, in the order of its voters
}

// RegionNames returns the names of the regions: a, b, c and so on, or r000, r001 and so on if there are more than 26.
func RegionNames(regions int) []string {
	names := make([]string, regions)
	for i := range names {
		names[i] = string(rune('a' + i))
		if regions > 26 {
			names[i] = fmt.Sprintf("r%03d", i)
		}
	}
	return names
}

// Key derives a key from a label.
func Key(label string) *pci.PrivateKey {
	// The golden files and the worked examples depend on this prefix.
	return pci.NewKeyFromSeed(sha256.Sum256([]byte("testfed:" + label)))
}

// Sign returns a signature by a private key.
func Sign(key *pci.PrivateKey, message []byte) [64]byte {
	signature, _ := key.Sign(message) // never fails
	return signature
}

// Constitution parses a constitution. It panics if the text is not valid. Unless the text has `disclose`, only payments
// must send their input, because most calls of tests have none.
func Constitution(yaml string) constitution.Constitution {
	c, err := constitution.Parse([]byte(yaml))
	must(err)

	if !strings.Contains(yaml, "disclose:") {
		c.Disclose = []effect.Match{{What: []effect.Noun{effect.Money}}}
	}
	return *c
}

// New creates a federation with this number of regions ([RegionNames]) and voters in each. Its constitution has the
// default numbers and no rules. To add some, use [Rules] or [DefaultRules].
func New(regions, voters int, change ...func(*federation.Document)) *Federation {
	return NewSeeded("", regions, voters, change...)
}

// NewSeeded is like [New], but also derives the keys from a label.
func NewSeeded(label string, regions, voters int, change ...func(*federation.Document)) *Federation {
	fed := &Federation{
		Document:  &federation.Document{Version: 1, Name: "test", Constitution: Constitution("version: 1")},
		LogKeys:   map[string]*pci.PrivateKey{},
		Cosign:    map[string]*pci.PrivateKey{},
		Operators: map[string]*pci.PrivateKey{},
		Nodes:     map[string][]*pci.PrivateKey{},
	}

	for _, name := range RegionNames(regions) {
		fed.LogKeys[name] = Key(label + name + "-log")
		fed.Cosign[name] = Key(label + name + "-cosign")
		fed.Operators[name] = Key(label + name + "-operator")

		r := federation.Region{
			Name: name, LogKey: fed.LogKeys[name].Public(), CosignKey: fed.Cosign[name].Public(),
			Operators: []federation.Key{fed.Operators[name].Public()},
		}
		for v := range voters {
			k := Key(fmt.Sprintf("%s%s-%d", label, name, v+1))
			fed.Nodes[name] = append(fed.Nodes[name], k)
			r.Voters = append(r.Voters, federation.Voter{Name: fmt.Sprintf("%s-%d", name, v+1), NodeKey: k.Public()})
		}

		slices.SortFunc(r.Operators, federation.Key.Compare)
		fed.Document.Regions = append(fed.Document.Regions, r)
	}

	for _, c := range change {
		c(fed.Document)
	}

	must(fed.Document.Check()) // fails if the test asked for an invalid document
	return fed
}

// OpenRegistration lets unknown agents register with their first proof.
func OpenRegistration(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }

// Lenient disables the circuit breaker and the quotas, so that agents can make any number of denied calls.
func Lenient(d *federation.Document) {
	Unlimited(d)
	d.Constitution.Breaker.OpenBelow = 0
}

// TwoOperators gives each region two more operators, with the keys <region>-bob and <region>-eve. Two of the three must
// sign its changes, or the recovery key <region>-recovery.
func TwoOperators(d *federation.Document) {
	for i := range d.Regions {
		r := &d.Regions[i]
		r.Operators = append(r.Operators, Key(r.Name+"-bob").Public(), Key(r.Name+"-eve").Public())
		slices.SortFunc(r.Operators, federation.Key.Compare)
		r.OperatorsNeeded = 2
		r.RecoveryKey = Key(r.Name + "-recovery").Public()
	}
}

// Unlimited sets the agents' quotas to their maximum.
func Unlimited(d *federation.Document) {
	l := &d.Constitution.Limits
	l.ProofsPerMinute = 1_000_000_000
	l.ProofsPerDay = 1_000_000_000
	l.BytesPerMinute = 1 << 50
	l.BytesPerDay = 1 << 50
}

// Market gives every region a market: a million credits, 1,000 cpu at a credit each, 64 gpu at two.
func Market(d *federation.Document) {
	for i := range d.Regions {
		rules := market.Rules{Supply: 1_000_000 * market.Credit}
		rules.Capacity[market.CPU] = 1000
		rules.UnitPrice[market.CPU] = market.Credit
		rules.Capacity[market.GPU] = 64
		rules.UnitPrice[market.GPU] = 2 * market.Credit
		d.Regions[i].Market = &rules
	}
}

// Rules adds a few rules that do not change with the default ones.
func Rules(d *federation.Document) {
	parsed := Constitution(`version: 1
labels: {production: "*prod*"}
rules:
- {name: home, deny: {does: delete, where: [home, system], whole: true}, message: Name the files of the task.}
- {name: edits, ask: {does: delete, what: edits}, message: Commit or stash them first.}
- {name: production, ask: {does: [write, delete], label: production}, message: Try it in staging first.}
`)
	d.Constitution.Labels = parsed.Labels
	d.Constitution.Rules = parsed.Rules
}

// DefaultRules replaces the constitution with the default one, including its rules.
func DefaultRules(d *federation.Document) {
	d.Constitution = Constitution(string(constitution.DefaultText()))
}

// Sender signs proofs. It has its own clock, and derives nonces and envelope IDs from its key and a counter.
type Sender struct {
	Key        *pci.PrivateKey
	AgentID    string
	AgentType  string
	PolicyHash string
	Document   string // digest of the federation document; Sign puts it in a session.open without a state hash
	NowMillis  int64
	count      uint64
	operatorID string // while AgentID is this, proofs have the operator's ID of Key, which a test may replace
}

// Agent returns the signer of an agent.
func (f *Federation) Agent(id string, nowMillis int64) *Sender {
	s := &Sender{Key: Key("agent-" + id), AgentID: id, AgentType: "PAT", NowMillis: nowMillis}
	s.Follow(f.Document)
	return s
}

// Follow makes the sender sign under a federation document and its constitution.
func (s *Sender) Follow(d *federation.Document) {
	s.PolicyHash = d.Constitution.PolicyHash()
	s.Document = fmt.Sprintf("%x", d.Digest())
}

// Operator returns the signer of a region's operator.
func (f *Federation) Operator(region string, nowMillis int64) *Sender {
	s := f.Agent("operator."+region, nowMillis)
	s.Key = f.Operators[region]
	s.AgentType = "SAT"
	s.operatorID = outcome.OperatorID(s.Key.Public())
	s.AgentID = s.operatorID
	return s
}

// Sign returns a signed proof. The change functions can modify the draft.
func (s *Sender) Sign(
	actionName string, data map[string]any, stateHash string, change ...func(*pci.Draft),
) *pci.Envelope {
	v, err := pci.FromGo(data)
	must(err)
	if actionName == action.SessionOpen && stateHash == "" {
		stateHash = s.Document
	}

	s.count++
	pub := s.Key.Public()
	nonce := sha256.Sum256(binary.BigEndian.AppendUint64(pub[:], s.count))
	draft := pci.Draft{
		Action:     actionName,
		Data:       v,
		PolicyHash: s.PolicyHash,
		StateHash:  stateHash,
		IhsanScore: 1,
		SNRScore:   1,
		Urgency:    "REAL_TIME",
		AgentType:  s.AgentType,
		AgentID:    s.AgentID,
		Timestamp:  time.UnixMilli(s.NowMillis).UTC(),
		Nonce:      nonce,
		EnvelopeID: fmt.Sprintf("%08x-0000-4000-8000-%012x", nonce[:4], nonce[4:10]),
	}
	if s.operatorID != "" && s.AgentID == s.operatorID {
		draft.AgentID = outcome.OperatorID(pub)
	}

	for _, c := range change {
		c(&draft)
	}

	env, err := pci.Sign(draft, s.Key)
	must(err)
	return env
}

// Transition returns payload.data of a step that passes FATE. A step to computing is a tool call, which declares that
// it runs code of the project. more contains pairs of names and values to add.
func Transition(session, to string, more ...any) map[string]any {
	data := map[string]any{"session": session, "to": to, "input": to}
	if to == "computing" {
		data["tool"] = "advance_session"
		data["effects"] = []any{map[string]any{"does": "run", "what": "code", "where": "project"}}
	}

	for i := 0; i+1 < len(more); i += 2 {
		data[fmt.Sprint(more[i])] = more[i+1]
	}
	return data
}

// Register returns the operator's proof that registers an agent.
func (s *Sender) Register(region string, agent *Sender) *pci.Envelope {
	key := federation.Key(agent.Key.Public())
	return s.Sign(action.AgentRegister, map[string]any{
		"region": region, "agent_id": agent.AgentID, "agent_type": agent.AgentType,
		"public_key": key.String(), "owner": "owner-of-" + agent.AgentID,
	}, "")
}

// Next returns the federation with the next version of its document, which change can modify.
func (f *Federation) Next(change func(*federation.Document)) *Federation {
	d := f.Document.Next()
	change(d)
	if len(d.Regions) < len(f.Document.Regions) {
		d.LastRemoval = d.Version
	}

	next := *f
	next.Document = d
	return &next
}

// Without returns the federation after a restart without some regions.
func (f *Federation) Without(regions ...string) *Federation {
	next := *f
	next.Document = f.Document.Without(regions...)
	return &next
}

// Adopts returns payload.data of the proof with which region a adopts the federation's document.
func (f *Federation) Adopts() map[string]any {
	return map[string]any{
		"region":  "a",
		"version": f.Document.Version,
		"digest":  fmt.Sprintf("%x", f.Document.Digest()),
	}
}

// Restarts is [Federation.Adopts] for a restart, which removes regions without a quorum.
func (f *Federation) Restarts() map[string]any {
	data := f.Adopts()
	data[entry.FieldRestart] = true
	return data
}

// Stricter raises the minimum ihsan_score.
func Stricter(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.96 }

// Later returns a change that gives a document this version, and a dummy digest as its predecessor.
func Later(version int64) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Version = version
		d.Previous = [32]byte{1}
	}
}

// DayMillis is a day. A machine has no clock, so a test skips ahead by adding it to its stamps and to
// [Sender.NowMillis].
const DayMillis = 24 * 3_600_000

// ShortHistory sets the shortest history. The first proof of the fourth day with proofs then moves the horizon.
func ShortHistory(d *federation.Document) { d.Constitution.Limits.HistoryDays = 2 }
