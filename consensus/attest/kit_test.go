package attest_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	start       = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z
	aheadMillis = 10_000                   // a mirror waits for entries further ahead of its clock
)

// world is a federation whose network, Raft groups and clocks the test controls. Every voter has a real state machine,
// a real mirror of each other region's ledger, and the step machine under test.
type world struct {
	t         testing.TB
	fed       *fsmtest.Federation
	now       int64
	regions   map[string]*zone
	nodes     map[string]*node
	net       []packet
	sent      []packet // everything ever published or exchanged, for replays
	out       strings.Builder
	certs     map[string][][]byte // certificates that anybody could ever make, by origin
	notes     map[string][]byte   // checkpoint notes by body
	lines     map[string]map[string][]byte
	assembled map[string]bool   // bodies whose lines made a certificate
	votes     map[string][]byte // commands by region and origin
	blind     []string          // regions that cosign whatever they see
	worked    map[string]bool   // region and body: a mirror there came to that body by executing
	stats     map[string]int
	sources   map[*fsm.Machine]*ledgerSource
	opened    map[openedKey]*attest.Statement
}

// openedKey identifies a message that was opened under a version of the document.
type openedKey struct {
	version int64
	data    string
}

// packet is a gossip message on its way to one node.
type packet struct {
	to   string
	from string
	data []byte
}

// zone is a region: its Raft log, and what it serves.
type zone struct {
	name    string
	log     [][]byte // committed
	offered [][]byte // proposed, not committed
	nodes   []*node
	leader  int // -1: none
	agent   *fsmtest.Sender
	count   int
	skew    int64 // millis by which its stamps are ahead
	forks   map[string]*ledgerSource
}

// node is one voter.
type node struct {
	w       *world
	zone    *zone
	id      string
	st      store.Store
	m       *fsm.Machine
	att     *attest.Machine // nil while it is down
	applied int
	mirrors map[string]*replica
}

// replica is a mirror of another region's ledger.
type replica struct {
	m      *fsm.Machine
	source string // fork that it follows; "" is the region's own ledger
}

// newWorld returns a federation in which the regions have taken over all locks, except those on the pending origins.
func newWorld(t testing.TB, regions, voters int, pending ...string) *world {
	t.Helper()
	return newWorldOf(t, fsmtest.New(regions, voters, fsmtest.OpenRegistration, fsmtest.Later(2)), voters, pending...)
}

func newWorldOf(t testing.TB, fed *fsmtest.Federation, voters int, pending ...string) *world {
	t.Helper()
	w := &world{
		t:         t,
		fed:       fed,
		now:       start,
		regions:   map[string]*zone{},
		nodes:     map[string]*node{},
		certs:     map[string][][]byte{},
		notes:     map[string][]byte{},
		lines:     map[string]map[string][]byte{},
		votes:     map[string][]byte{},
		worked:    map[string]bool{},
		stats:     map[string]int{},
		sources:   map[*fsm.Machine]*ledgerSource{},
		opened:    map[openedKey]*attest.Statement{},
		assembled: map[string]bool{},
	}

	for _, r := range fed.Document.Regions {
		z := &zone{
			name:   r.Name,
			leader: -1,
			agent:  fed.Agent("agent-"+r.Name, start),
			forks:  map[string]*ledgerSource{},
		}

		w.regions[r.Name] = z
		for i := range voters {
			n := &node{
				w:       w,
				zone:    z,
				id:      fmt.Sprintf("%s-%d", r.Name, i+1),
				st:      store.NewMemory(fsm.Series()...),
				mirrors: map[string]*replica{},
			}
			w.nodes[n.id] = n
			z.nodes = append(z.nodes, n)
		}

		z.log = append(z.log, fsm.EncodeGenesis(w.now, fed.Document.Canonical()), fsm.EncodeTakeLocks(fed.Document.Version, nil, pending...))
	}

	for _, n := range w.all() {
		n.start()
	}

	for _, r := range w.names() {
		w.elect(w.regions[r].nodes[0])
	}

	w.out.Reset()
	return w
}

func (w *world) names() []string {
	var names []string
	for _, r := range w.fed.Document.Regions {
		names = append(names, r.Name)
	}
	return names
}

func (w *world) all() []*node {
	var all []*node
	for _, r := range w.names() {
		all = append(all, w.regions[r].nodes...)
	}
	return all
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatalf("%v\n%s", err, w.out.String())
	}
}

// open does the same as [attest.Open]. It verifies the signatures of a message once, and not for each node, which took
// half of the tests' time.
func (w *world) open(data []byte, doc *federation.Document) (*attest.Statement, error) {
	key := openedKey{doc.Version, string(data)}
	if s := w.opened[key]; s != nil {
		again := *s
		return &again, nil
	}

	s, err := attest.Open(data, doc)
	if err == nil {
		first := *s
		w.opened[key] = &first
	}
	return s, err
}

func (w *world) document([32]byte) ([]byte, bool) { return w.fed.Document.Canonical(), true }

// start opens the node's stored state and creates a new step machine.
func (n *node) start() {
	w := n.w
	w.t.Helper()
	m, err := fsm.Open(n.st, fsm.Config{Region: n.zone.name, Document: w.document})
	w.check(err)
	w.t.Cleanup(func() { _ = m.Close() })
	n.m = m
	index, _ := m.AppliedIndex()
	n.applied = int(index)
	n.att = nil
	n.apply()
	n.att, err = attest.New(attest.Config{
		Region: n.zone.name, Document: w.fed.Document, Views: n, Open: w.open,
		Signer: attest.NewKeys(n.zone.name, w.fed.LogKeys[n.zone.name], w.fed.Cosign[n.zone.name]),
	}, w.now)
	w.check(err)
	n.agree()
}

func (n *node) crash() {
	n.att = nil
	if n.leads() {
		n.zone.leader = -1
	}
	n.w.net = slices.DeleteFunc(n.w.net, func(p packet) bool { return p.to == n.id })
}

func (n *node) up() bool { return n.att != nil }

func (n *node) leads() bool {
	return n.zone.leader >= 0 && n.zone.nodes[n.zone.leader] == n
}

// Own implements attest.Views.
func (n *node) Own(fn func(*fsm.View) error) error { return lend(n.m, fn) }

// Mirror implements attest.Views.
func (n *node) Mirror(origin string, fn func(*fsm.View) error) error {
	c, ok := n.mirrors[origin]
	if !ok {
		return nil
	}
	return lend(c.m, fn)
}

func lend(m *fsm.Machine, fn func(*fsm.View) error) error {
	v, err := m.View()
	if err != nil {
		return err
	}
	return errors.Join(fn(v), v.Close())
}

// step passes an event to the node's machine and executes the resulting actions.
func (n *node) step(ev attest.Event) {
	n.w.t.Helper()
	if !n.up() {
		return
	}
	out, err := n.att.Step(n.w.now, ev)
	n.w.check(err)
	for _, o := range out {
		n.do(o)
	}
}

func (n *node) do(o attest.Output) {
	w := n.w
	w.t.Helper()
	switch o := o.(type) {
	case attest.Publish:
		w.say("%s: publish %s: %s", n.id, topicName(o.Topic), w.describe(o.Data))
		w.publish(n.id, o.Topic, o.Data)
	case attest.Propose:
		w.say("%s: propose %s %s %d", n.id, o.Statement, o.Origin, o.Size)
		w.stats["propose "+string(o.Statement)]++
		w.votes[n.zone.name+" "+o.Origin] = o.Command
		if n.leads() { // Raft takes proposals of the leader alone
			n.zone.offered = append(n.zone.offered, o.Command)
		}
	case attest.Offer:
		w.say("%s: offer %s", n.id, o.Region)
		w.stats["offer"]++
	case attest.NewCertificate:
		w.say("%s: learned that %s is attested at %d", n.id, o.Origin, o.Size)
	case attest.Alarm:
		w.say("%s: ALARM %s %s: %s", n.id, o.Kind, o.Region, o.Detail)
		w.stats["alarm "+string(o.Kind)]++
	default:
		w.t.Fatalf("output %T is not known", o)
	}
}

func (w *world) say(format string, args ...any) { fmt.Fprintf(&w.out, format+"\n", args...) }

func topicName(t attest.Topic) string {
	if t.Region == "" {
		return t.Name
	}
	return t.Name + "/" + t.Region
}

// publish sends a message to the subscribers of its topic. Only the origin's voters get votes.
func (w *world) publish(from string, topic attest.Topic, data []byte) {
	w.note(from, data)
	for _, n := range w.all() {
		if n.id != from && n.up() && (topic.Region == "" || topic.Region == n.zone.name) {
			w.net = append(w.net, packet{to: n.id, from: from, data: data})
		}
	}
}

// describe returns a message as text.
func (w *world) describe(data []byte) string {
	s, err := w.open(data, w.fed.Document)
	if err != nil {
		m, err2 := attest.DecodeMessage(data)
		if err2 != nil {
			return err2.Error()
		}
		return fmt.Sprintf("kind %d under document %d", m.Kind, m.Document)
	}

	switch s.Kind {
	case attest.KindCheckpoint:
		return fmt.Sprintf("checkpoint of %s at %d", s.Origin, s.Checkpoint.Size)
	case attest.KindCosignature:
		return fmt.Sprintf("cosignature by %s of %s at %d", s.Region, s.Origin, s.Checkpoint.Size)
	case attest.KindCertificate:
		return fmt.Sprintf("certificate of %s at %d", s.Origin, s.Checkpoint.Size)
	case attest.KindRefusal:
		return fmt.Sprintf("refusal by %s of %s at %d: %s", s.Region, s.Origin, s.Refusal.Size, s.Refusal.Code)
	default:
		if len(s.Evidence.Proof) > 0 {
			return fmt.Sprintf("evidence against %s: a proof that it rewrote its ledger", s.Origin)
		}
		return fmt.Sprintf("evidence against %s: two bodies of equal size", s.Origin)
	}
}

// elect makes a node the leader of its region.
func (w *world) elect(n *node) {
	w.t.Helper()
	z := n.zone
	old := z.leader
	z.leader = slices.Index(z.nodes, n)
	if old >= 0 && old != z.leader {
		z.nodes[old].step(attest.Leading{Leading: false})
	}
	z.offered = nil // what an old leader had not committed is lost
	n.apply()       // a leader's barrier
	n.step(attest.Leading{Leading: true})
}

// commit commits all proposals. They are applied separately, by apply.
func (z *zone) commit() int {
	n := len(z.offered)
	z.log = append(z.log, z.offered...)
	z.offered = nil
	return n
}

// apply applies what the region committed.
func (n *node) apply() {
	n.w.t.Helper()
	for n.applied < len(n.zone.log) {
		n.applied++
		res, err := n.m.Apply([]fsm.Command{{Index: uint64(n.applied), Term: 1, Data: n.zone.log[n.applied-1]}})
		n.w.check(err)
		if a := res[0].Attested; a != nil {
			n.w.sayApplied(n, a)
			n.step(attest.Applied{Result: *a})
		}
	}

	n.agree()
}

func (w *world) sayApplied(n *node, a *attestation.Result) {
	what := fmt.Sprintf("%s %s %d", a.Kind, a.Origin, a.Size)
	switch {
	case !a.Accepted():
		w.say("%s: refused %s: %s", n.id, what, a.Refusal)
	case a.Repeated:
		w.say("%s: repeated %s", n.id, what)
	default:
		w.say("%s: applied %s", n.id, what)
	}
}

// agree replaces link.Seals: once a majority has applied a seal, those voters may sign it.
func (n *node) agree() {
	n.w.t.Helper()
	if !n.up() {
		return
	}

	var counts []int64
	for _, o := range n.zone.nodes {
		counts = append(counts, o.seals())
	}

	slices.Sort(counts)
	majority := counts[(len(counts)-1)/2] // so many that more than half have at least it
	if agreed := min(majority, n.seals()) - 1; agreed >= 0 {
		n.step(attest.Agreed{Number: agreed})
	}
}

func (n *node) seals() int64 {
	if n.m == nil {
		return 0 // the world is being made
	}
	v, err := n.m.View()
	n.w.check(err)
	s := v.Seals()
	n.w.check(v.Close())
	return s
}

// grow appends entries to a region's ledger.
func (z *zone) grow(w *world, entries int) {
	z.log = append(z.log, z.proofs(w, entries))
}

// sealed appends entries and a seal, which all voters apply.
func (z *zone) sealed(w *world, entries int) {
	z.grow(w, entries)
	z.log = append(z.log, fsm.EncodeSeal())
	z.applyAll()
}

func (z *zone) proofs(w *world, entries int) []byte {
	var canonical [][]byte
	z.agent.NowMillis = w.now + z.skew
	for range entries {
		z.count++
		canonical = append(canonical, z.agent.Sign("session.open", map[string]any{"region": z.name, "session": fmt.Sprintf("s%d", z.count)}, "").Canonical())
	}
	return fsm.EncodeProofs(w.now+z.skew, canonical)
}

func (z *zone) applyAll() {
	for _, n := range z.nodes {
		if n.up() {
			n.apply()
		}
	}
	for _, n := range z.nodes { // those who applied first know now that others have too
		n.agree()
	}
}

// deliver delivers the pending messages that which selects.
func (w *world) deliver(which func(packet) bool) (count int) {
	w.t.Helper()
	queue := w.net
	w.net = nil
	var kept []packet
	for _, p := range queue {
		if !which(p) {
			kept = append(kept, p)
			continue
		}
		w.nodes[p.to].step(attest.Received{Data: p.data})
		count++
	}

	w.net = append(kept, w.net...)
	return count
}

// exchange runs an exchange between two nodes of different regions.
func (w *world) exchange(from, to *node) {
	w.t.Helper()
	if !from.up() || !to.up() {
		return
	}

	w.stats["exchange"]++
	request, err := from.att.Exchange(to.zone.name)
	w.check(err)
	w.sayExchange(from, to, request)
	to.step(attest.Exchanged{Region: from.zone.name, Exchange: request})
	response, err := to.att.Exchange(from.zone.name)
	w.check(err)
	w.sayExchange(to, from, response)
	from.step(attest.Exchanged{Region: to.zone.name, Exchange: response})
}

func (w *world) sayExchange(from, to *node, x *attest.Exchange) {
	w.check(x.Check())
	for _, m := range x.Messages {
		w.say("%s > %s: %s", from.id, to.id, w.describe(m))
		w.note(from.id, m)
	}
}

// offers returns the exchanges that were requested since a mark in the output, in order.
func (w *world) offers(mark int) func(yield func(from, region string) bool) {
	return func(yield func(from, region string) bool) {
		for line := range strings.Lines(w.out.String()[mark:]) {
			if from, region, ok := strings.Cut(strings.TrimSpace(line), ": offer "); ok && !yield(from, region) {
				return
			}
		}
	}
}

// tick advances the clock and sends a tick to every node.
func (w *world) tick(millis int64) {
	w.now += millis
	for _, n := range w.all() {
		n.step(attest.Tick{})
	}
}

// locked returns the size of a node's lock on an origin.
func (n *node) locked(origin string) int64 {
	v, err := n.m.View()
	n.w.check(err)
	l, err := v.Attestation().Lock(origin)
	n.w.check(v.Close())
	n.w.check(err)
	return l.Head.Size
}
