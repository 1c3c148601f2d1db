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
	startMillis         = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z
	maxClockAheadMillis = 10_000                   // a mirror waits before it applies an entry that is further ahead of its clock
)

// world is a federation whose network, Raft groups and clocks the test controls. Every voter has a real state machine,
// a real mirror of each other region's ledger, and the [attest.Machine] under test.
type world struct {
	t            testing.TB
	fed          *fsmtest.Federation
	now          int64
	regions      map[string]*testRegion
	nodes        map[string]*node
	inFlight     []packet
	sent         []packet // every message that was published or exchanged, for replays
	transcript   strings.Builder
	certs        map[string][][]byte          // every certificate that anybody could assemble, by origin
	notes        map[string][]byte            // checkpoint notes by body
	cosignatures map[string]map[string][]byte // signature lines, by checkpoint body and region
	assembled    map[string]bool              // bodies whose cosignatures made a certificate
	lastCommands map[string][]byte            // last proposed command, by region and origin
	colluders    []string                     // regions that cosign whatever they see
	replayed     map[string]bool              // by region and body: a mirror in that region has reproduced that body
	stats        map[string]int
	sources      map[*fsm.Machine]*ledgerSource
	opened       map[openedKey]*attest.Statement
	fault        *readFault // nil if the stores work

	startedExchanges []startedExchange // see [world.runExchanges]
}

type startedExchange struct {
	from   *node
	region string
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

// testRegion is a region: its Raft log, its voters, and the forks that it serves.
type testRegion struct {
	name            string
	log             [][]byte // committed
	proposed        [][]byte // proposed, not committed
	nodes           []*node
	leader          int // index in nodes, or -1
	agent           *fsmtest.Sender
	sessionCount    int
	clockSkewMillis int64 // how far its timestamps are ahead
	forks           map[string]*ledgerSource
}

// node is one voter.
type node struct {
	w       *world
	region  *testRegion
	id      string
	store   store.Store
	state   *fsm.Machine
	machine *attest.Machine // nil while it is down
	applied int
	mirrors map[string]*testMirror
	callers map[string]*node // by region: who waits for the response to its request
}

// testMirror is a mirror of another region's ledger.
type testMirror struct {
	state *fsm.Machine
	fork  string // fork that it follows; "" is the region's own ledger
}

// newWorld returns a federation in which the regions have taken over all locks, except those on the pending origins.
func newWorld(t testing.TB, regions, voters int, pending ...string) *world {
	t.Helper()
	return newWorldOf(t, fsmtest.New(regions, voters, fsmtest.OpenRegistration, fsmtest.Later(2)), voters, pending...)
}

func newWorldOf(t testing.TB, fed *fsmtest.Federation, voters int, pending ...string) *world {
	t.Helper()
	w := &world{
		t:            t,
		fed:          fed,
		now:          startMillis,
		regions:      map[string]*testRegion{},
		nodes:        map[string]*node{},
		certs:        map[string][][]byte{},
		notes:        map[string][]byte{},
		cosignatures: map[string]map[string][]byte{},
		lastCommands: map[string][]byte{},
		replayed:     map[string]bool{},
		stats:        map[string]int{},
		sources:      map[*fsm.Machine]*ledgerSource{},
		opened:       map[openedKey]*attest.Statement{},
		assembled:    map[string]bool{},
	}

	for _, r := range fed.Document.Regions {
		z := &testRegion{
			name:   r.Name,
			leader: -1,
			agent:  fed.Agent("agent-"+r.Name, startMillis),
			forks:  map[string]*ledgerSource{},
		}

		w.regions[r.Name] = z
		for i := range voters {
			n := &node{
				w:       w,
				region:  z,
				id:      fmt.Sprintf("%s-%d", r.Name, i+1),
				store:   w.newStore(),
				mirrors: map[string]*testMirror{},
			}
			w.nodes[n.id] = n
			z.nodes = append(z.nodes, n)
		}

		z.log = append(z.log, fsm.EncodeGenesis(w.now, fed.Document.Canonical()), fsm.EncodeTakeLocks(fed.Document.Version, nil, pending...))
	}

	for _, n := range w.allNodes() {
		n.start()
	}

	for _, r := range w.regionNames() {
		w.elect(w.regions[r].nodes[0])
	}

	w.transcript.Reset()
	return w
}

func (w *world) regionNames() []string {
	var names []string
	for _, r := range w.fed.Document.Regions {
		names = append(names, r.Name)
	}
	return names
}

func (w *world) allNodes() []*node {
	var all []*node
	for _, r := range w.regionNames() {
		all = append(all, w.regions[r].nodes...)
	}
	return all
}

func (w *world) mustSucceed(err error) {
	w.t.Helper()
	w.fault.stopIfInjected(err)
	if err != nil {
		w.t.Fatalf("%v\n%s", err, w.transcript.String())
	}
}

// openCached is [attest.Open] with a cache. Verifying each message once per node took half of the tests' time.
func (w *world) openCached(data []byte, doc *federation.Document) (*attest.Statement, error) {
	key := openedKey{doc.Version, string(data)}
	if s := w.opened[key]; s != nil {
		clone := *s
		return &clone, nil
	}

	s, err := attest.Open(data, doc)
	if err == nil {
		first := *s
		w.opened[key] = &first
	}
	return s, err
}

func (w *world) lookupDocument([32]byte) ([]byte, bool) { return w.fed.Document.Canonical(), true }

// start opens the node's stored state and creates a new [attest.Machine].
func (n *node) start() {
	w := n.w
	w.t.Helper()
	m, err := fsm.Open(n.store, fsm.Config{Region: n.region.name, Document: w.lookupDocument})
	w.mustSucceed(err)
	w.t.Cleanup(func() { _ = m.Close() })
	n.state = m
	n.callers = map[string]*node{}
	index, _ := m.AppliedIndex()
	n.applied = int(index)
	n.machine = nil
	n.apply()
	n.machine, err = attest.New(attest.Config{
		Region: n.region.name, Document: w.fed.Document, Views: n, Open: w.openCached,
		Signer: attest.NewKeys(n.region.name, w.fed.LogKeys[n.region.name], w.fed.Cosign[n.region.name]),
	}, w.now)
	w.mustSucceed(err)
	n.reportAgreedCheckpoints()
}

func (n *node) crash() {
	n.machine = nil
	if n.isLeader() {
		n.region.leader = -1
	}
	n.w.inFlight = slices.DeleteFunc(n.w.inFlight, func(p packet) bool { return p.to == n.id })
}

func (n *node) isUp() bool { return n.machine != nil }

func (n *node) isLeader() bool {
	return n.region.leader >= 0 && n.region.nodes[n.region.leader] == n
}

// Own implements attest.Views.
func (n *node) Own(fn func(*fsm.View) error) error { return withView(n.state, fn) }

// Mirror implements attest.Views.
func (n *node) Mirror(origin string, fn func(*fsm.View) error) error {
	mirror, ok := n.mirrors[origin]
	if !ok {
		return nil
	}
	return withView(mirror.state, fn)
}

func withView(m *fsm.Machine, fn func(*fsm.View) error) error {
	v, err := m.View()
	if err != nil {
		return err
	}
	return errors.Join(fn(v), v.Close())
}

// step passes an event to the node's machine, if it is running, and performs the outputs.
func (n *node) step(ev attest.Event) {
	n.w.t.Helper()
	if !n.isUp() {
		return
	}
	out, err := n.machine.Step(n.w.now, ev)
	n.w.mustSucceed(err)
	for _, o := range out {
		n.performOutput(o)
	}
}

func (n *node) performOutput(o attest.Output) {
	w := n.w
	w.t.Helper()
	switch o := o.(type) {
	case attest.Publish:
		w.logEvent("%s: publish %s: %s", n.id, topicName(o.Topic), w.describe(o.Data))
		w.publish(n.id, o.Topic, o.Data)
	case attest.Propose:
		w.logEvent("%s: propose %s %s %d", n.id, o.Statement, o.Origin, o.Size)
		w.stats["propose "+string(o.Statement)]++
		w.lastCommands[n.region.name+" "+o.Origin] = o.Command
		if n.isLeader() { // Raft accepts proposals only from the leader
			n.region.proposed = append(n.region.proposed, o.Command)
		}
	case attest.StartExchange:
		w.logEvent("%s: start exchange with %s", n.id, o.Region)
		w.stats["start exchange"]++
		w.startedExchanges = append(w.startedExchanges, startedExchange{n, o.Region})
	case attest.Respond:
		caller := n.callers[o.Region]
		delete(n.callers, o.Region)
		if caller != nil {
			w.logExchange(n, caller, o.Exchange)
			caller.step(attest.Responded{Region: n.region.name, Exchange: o.Exchange})
		}
	case attest.NewCertificate:
		w.logEvent("%s: learned that %s is attested at %d", n.id, o.Origin, o.Size)
	case attest.Alarm:
		w.logEvent("%s: ALARM %s %s: %s", n.id, o.Kind, o.Region, o.Detail)
		w.stats["alarm "+string(o.Kind)]++
	default:
		w.t.Fatalf("output %T is not known", o)
	}
}

// logEvent adds a line to the transcript.
func (w *world) logEvent(format string, args ...any) {
	fmt.Fprintf(&w.transcript, format+"\n", args...)
}

func topicName(t attest.Topic) string {
	if t.Region == "" {
		return t.Name
	}
	return t.Name + "/" + t.Region
}

// publish sends a message to the subscribers of its topic. Only the origin's voters get votes.
func (w *world) publish(from string, topic attest.Topic, data []byte) {
	w.recordMessage(from, data)
	for _, n := range w.allNodes() {
		if n.id != from && n.isUp() && (topic.Region == "" || topic.Region == n.region.name) {
			w.inFlight = append(w.inFlight, packet{to: n.id, from: from, data: data})
		}
	}
}

// describe returns a message as text.
func (w *world) describe(data []byte) string {
	s, err := w.openCached(data, w.fed.Document)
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
	z := n.region
	old := z.leader
	z.leader = slices.Index(z.nodes, n)
	if old >= 0 && old != z.leader {
		z.nodes[old].step(attest.Leading{Leading: false})
	}
	z.proposed = nil // the old leader's uncommitted proposals are lost
	n.apply()        // like the barrier of a new Raft leader
	n.step(attest.Leading{Leading: true})
}

// commit commits all proposals. They are applied separately, by apply.
func (z *testRegion) commit() int {
	n := len(z.proposed)
	z.log = append(z.log, z.proposed...)
	z.proposed = nil
	return n
}

// apply applies what the region committed.
func (n *node) apply() {
	n.w.t.Helper()
	for n.applied < len(n.region.log) {
		n.applied++
		res, err := n.state.Apply([]fsm.Command{{Index: uint64(n.applied), Term: 1, Data: n.region.log[n.applied-1]}})
		n.w.mustSucceed(err)
		if a := res[0].Attested; a != nil {
			n.w.logApplied(n, a)
			n.step(attest.Applied{Result: *a})
		}
	}

	n.reportAgreedCheckpoints()
}

func (w *world) logApplied(n *node, a *attestation.Result) {
	what := fmt.Sprintf("%s %s %d", a.Kind, a.Origin, a.Size)
	switch {
	case !a.Accepted():
		w.logEvent("%s: refused %s: %s", n.id, what, a.Refusal)
	case a.Repeated:
		w.logEvent("%s: repeated %s", n.id, what)
	default:
		w.logEvent("%s: applied %s", n.id, what)
	}
}

// reportAgreedCheckpoints stands in for voters.CheckpointComparer: once a majority has applied a checkpoint, those voters may sign it.
func (n *node) reportAgreedCheckpoints() {
	n.w.t.Helper()
	if !n.isUp() {
		return
	}

	var counts []int64
	for _, o := range n.region.nodes {
		counts = append(counts, o.checkpointCount())
	}

	slices.Sort(counts)
	majority := counts[(len(counts)-1)/2] // more than half of the voters have at least this many
	if agreed := min(majority, n.checkpointCount()) - 1; agreed >= 0 {
		n.step(attest.Agreed{Number: agreed})
	}
}

func (n *node) checkpointCount() int64 {
	if n.state == nil {
		return 0 // the world is still being set up
	}
	v, err := n.state.View()
	n.w.mustSucceed(err)
	s := v.CheckpointCount()
	n.w.mustSucceed(v.Close())
	return s
}

// appendEntries commits new entries to a region's log. The voters apply them separately.
func (z *testRegion) appendEntries(w *world, entries int) {
	z.log = append(z.log, z.newProofsCommand(w, entries))
}

// appendAndSeal appends entries and a seal, which all voters apply.
func (z *testRegion) appendAndSeal(w *world, entries int) {
	z.appendEntries(w, entries)
	z.log = append(z.log, fsm.EncodeSeal())
	z.applyAll()
}

// newProofsCommand returns a Raft command with new proofs, each of which adds one ledger entry.
func (z *testRegion) newProofsCommand(w *world, entries int) []byte {
	var canonical [][]byte
	z.agent.NowMillis = w.now + z.clockSkewMillis
	for range entries {
		z.sessionCount++
		canonical = append(canonical, z.agent.Sign("session.open", map[string]any{"region": z.name, "session": fmt.Sprintf("s%d", z.sessionCount)}, "").Canonical())
	}
	return fsm.EncodeProofs(w.now+z.clockSkewMillis, canonical)
}

func (z *testRegion) applyAll() {
	for _, n := range z.nodes {
		if n.isUp() {
			n.apply()
		}
	}
	for _, n := range z.nodes { // the voters that applied first learn only now that a majority has
		n.reportAgreedCheckpoints()
	}
}

// deliver delivers the in-flight messages for which selects returns true.
func (w *world) deliver(selects func(packet) bool) (count int) {
	w.t.Helper()
	queue := w.inFlight
	w.inFlight = nil
	var kept []packet
	for _, p := range queue {
		if !selects(p) {
			kept = append(kept, p)
			continue
		}
		w.nodes[p.to].step(attest.Received{Data: p.data})
		count++
	}

	w.inFlight = append(kept, w.inFlight...)
	return count
}

// exchange sends a leader's request to a node of another region. The response arrives as soon as that node gives one.
func (w *world) exchange(from, to *node) {
	w.t.Helper()
	if !from.isUp() || !to.isUp() {
		return
	}

	request := from.machine.TakeRequest(to.region.name)
	if request == nil {
		return
	}

	w.stats["exchange"]++
	w.logExchange(from, to, request)
	to.callers[from.region.name] = from
	to.step(attest.Requested{Region: from.region.name, Exchange: request})
}

func (w *world) logExchange(from, to *node, x *attest.Exchange) {
	w.mustSucceed(x.Check())
	for _, m := range x.Messages {
		w.logEvent("%s > %s: %s", from.id, to.id, w.describe(m))
		w.recordMessage(from.id, m)
	}
}

// runExchanges runs the exchanges that the machines have started since the last call, each with the region's leader.
func (w *world) runExchanges() {
	w.t.Helper()
	started := w.startedExchanges
	w.startedExchanges = nil
	for _, exchange := range started {
		if z := w.regions[exchange.region]; z.leader >= 0 {
			w.exchange(exchange.from, z.nodes[z.leader])
		}
	}
}

// tick advances the clock and sends a tick to every node.
func (w *world) tick(millis int64) {
	w.now += millis
	for _, n := range w.allNodes() {
		n.step(attest.Tick{})
	}
}

// lockSize returns the size of a node's lock on an origin.
func (n *node) lockSize(origin string) int64 {
	v, err := n.state.View()
	n.w.mustSucceed(err)
	l, err := v.Attestation().Lock(origin)
	n.w.mustSucceed(v.Close())
	n.w.mustSucceed(err)
	return l.Head.Size
}
