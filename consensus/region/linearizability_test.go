package region

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sim/linear"
	"github.com/bizra/bizra/test/kit/check"
)

// The test fails if it did less than this.
const (
	linearOperations    = 2_500 // BIZRA_OPERATIONS changes it
	linearOperationsMin = 2_000
	linearPause         = 50 * time.Millisecond // of a client between operations, on average; none if BIZRA_OPERATIONS is set
	linearClients       = 16
	linearLeaderChanges = 5
	linearOneWayCuts    = 4
	linearConflicts     = 0.20 // share of the compare-and-swaps that failed
	linearSessions      = 6    // used at the same time
	linearSessionSteps  = 40   // steps of a session before it is replaced
	linearChainMax      = 4    // steps that a client signs ahead
	linearCheckLimit    = 2 * time.Minute
)

// linearRun is a region under load and faults, and the history of its clients' operations.
type linearRun struct {
	c          *realCluster
	partitions *partitions
	target     int
	pause      time.Duration // of a client between operations, on average
	stale      bool          // read from any node, which the test must detect

	began   time.Time
	stop    atomic.Bool
	decided atomic.Int64 // operations with a known outcome
	leads   atomic.Int64 // number of times that a node became the leader
	chains  atomic.Int64 // accepted Raft entries with several steps
	oneWay  int
	faults  map[string]int

	mu       sync.Mutex
	sessions [linearSessions]linearSession
	opened   int
	history  map[string][]porcupine.Operation // by session
	pending  []pendingStep
	wins     int
	losses   int
	reads    int
}

type linearSession struct {
	id    string
	steps int
}

// pendingStep is a part of a chain with an unknown outcome.
type pendingStep struct {
	session string
	client  int
	call    int64
	input   linear.Input
	digest  [32]byte // of its last step
}

func newLinearRun(t *testing.T, target int) *linearRun {
	l := &linearRun{
		partitions: newPartitions(),
		target:     target,
		began:      time.Now(),
		history:    map[string][]porcupine.Operation{},
		faults:     map[string]int{},
	}

	for i := range l.sessions {
		l.replaceSession(i)
	}

	l.c = newRealCluster(t, func(n *realNode, cfg *Config) {
		cfg.Network = &partitionedNetwork{cfg.Network, l.partitions}
		cfg.HeartbeatTimeout = 500 * time.Millisecond
		cfg.ElectionTimeout = 500 * time.Millisecond
		cfg.LeaseTimeout = 400 * time.Millisecond
		cfg.RPCTimeout, cfg.TransferTimeout = 2*time.Second, 2*time.Second
		cfg.SnapshotEntries, cfg.TrailingEntries = 400, 100
		cfg.Hooks.Leading = func(leading bool) {
			if leading {
				l.leads.Add(1)
			}
		}
	})

	return l
}

func (l *linearRun) replaceSession(slot int) {
	l.opened++
	l.sessions[slot] = linearSession{id: fmt.Sprintf("s-%d", l.opened)}
}

// randomSession returns one of the current sessions at random.
func (l *linearRun) randomSession(rng *rand.Rand) (slot int, id string) {
	slot = rng.IntN(linearSessions)
	l.mu.Lock()
	defer l.mu.Unlock()
	return slot, l.sessions[slot].id
}

func (l *linearRun) now() int64 { return time.Since(l.began).Nanoseconds() }

func (l *linearRun) record(session string, op porcupine.Operation) {
	l.decided.Add(1)
	op.Return = l.now()
	in, out := op.Input.(linear.Input), op.Output.(linear.Output)
	l.mu.Lock()
	defer l.mu.Unlock()

	l.history[session] = append(l.history[session], op)
	switch {
	case in.Read:
		l.reads++
	case out.Won:
		l.wins++
		for slot := range l.sessions {
			if s := &l.sessions[slot]; s.id == session {
				s.steps++
				if s.steps == linearSessionSteps {
					l.replaceSession(slot)
				}
			}
		}
	default:
		l.losses++
	}
}

// linearClient is a client. It extends the last state of each session that it has seen, even if another client was
// faster.
type linearClient struct {
	l      *linearRun
	number int
	rng    *rand.Rand
	agent  *fsmtest.Sender
	others []any
	known  map[string]linear.Tip
}

func (l *linearRun) newClient(number int, seed uint64) *linearClient {
	c := &linearClient{
		l: l, number: number, rng: rand.New(rand.NewPCG(seed, uint64(number))), known: map[string]linear.Tip{},
		agent: l.c.fed.Agent(fmt.Sprintf("client-%d", number), 0),
	}
	for i := range linearClients {
		if i != number {
			c.others = append(c.others, fmt.Sprintf("client-%d", i))
		}
	}
	return c
}

// pickNode usually returns the node that claims to be the leader, and sometimes another one, which must refuse.
func (c *linearClient) pickNode() *Region {
	nodes := c.l.c.nodes
	for range 50 {
		r := nodes[c.rng.IntN(len(nodes))].current()
		if r != nil && (r.IsLeader() || c.rng.IntN(40) == 0) {
			return r
		}
		<-time.After(time.Millisecond)
	}
	return nodes[c.rng.IntN(len(nodes))].current()
}

func (c *linearClient) run() {
	for !c.l.stop.Load() {
		<-time.After(time.Duration(2 * c.rng.Float64() * float64(c.l.pause)))
		_, id := c.l.randomSession(c.rng)
		if tip, ok := c.known[id]; ok && c.rng.IntN(10) < 7 {
			c.proposeChain(id, tip)
		} else {
			c.read(id)
		}
	}
}

func (c *linearClient) read(id string) {
	op := porcupine.Operation{ClientId: c.number, Input: linear.Input{Read: true}, Call: c.l.now()}
	var tip linear.Tip
	readTip := func(s StateMachine) error {
		v, err := s.View()
		if err != nil {
			return err
		}

		found, err := v.Session(id)
		switch {
		case errors.Is(err, fsm.ErrNotFound):
			err = nil
		case err == nil && len(found.Tips) == 1:
			tip = linear.Tip{Head: found.Tips[0].Hash.String(), State: found.Tips[0].State.String()}
		case err == nil:
			err = fmt.Errorf("session %s has %d tips", id, len(found.Tips))
		}

		return errors.Join(err, v.Close())
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()

	var err error
	if c.l.stale {
		nodes := c.l.c.nodes
		err = nodes[c.rng.IntN(len(nodes))].current().ReadStale(readTip)
	} else {
		err = c.pickNode().Read(ctx, readTip)
	}

	if err != nil {
		return // a failed read has no result
	}

	op.Output = linear.Output{Head: tip.Head}
	c.l.record(id, op)
	c.known[id] = tip
}

// proposeChain signs a chain and proposes it in parts, whatever becomes of them. So a part can be lost, and another
// client can get in between.
func (c *linearClient) proposeChain(id string, tip linear.Tip) {
	c.agent.NowMillis = time.Now().UnixMilli()
	chain := linear.Chain(c.agent, map[string]any{"region": "a", "session": id, "agents": c.others}, tip, 1+c.rng.IntN(linearChainMax))
	for part := range slices.Chunk(chain, 1+c.rng.IntN(linearChainMax)) {
		c.propose(id, part)
	}
}

// propose proposes steps in one Raft entry, which makes them one operation.
func (c *linearClient) propose(id string, steps []linear.Step) {
	var proofs [][]byte
	for _, s := range steps {
		proofs = append(proofs, s.Envelope.Canonical())
	}

	op := porcupine.Operation{ClientId: c.number, Input: linear.Input{Expect: steps[0].From.Head}, Call: c.l.now()}
	unknown := false
	for {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		receipts, err := propose(ctx, c.pickNode(), proofs...)
		cancel()
		switch {
		case err == nil:
			c.recordOutcome(id, op, steps, receipts)
			return
		case errors.Is(err, ErrNotCommitted) && !unknown:
			return // it had no effect
		case errors.Is(err, ErrNotCommitted), errors.Is(err, ErrUnknownOutcome):
			unknown = true
			if c.rng.IntN(3) > 0 && !c.l.stop.Load() {
				continue // send the same envelopes again
			}
			c.l.mu.Lock()
			c.l.pending = append(c.l.pending, pendingStep{
				id, c.number, op.Call, op.Input.(linear.Input), steps[len(steps)-1].Envelope.Digest(),
			})
			c.l.mu.Unlock()
			delete(c.known, id)
			return
		default:
			c.l.c.t.Errorf("an error of neither kind: %v", err)
			return
		}
	}
}

// recordOutcome checks that the receipts of a chain are consistent, and adds the operation to the history.
func (c *linearClient) recordOutcome(id string, op porcupine.Operation, steps []linear.Step, receipts []fsm.Receipt) {
	first, last := &receipts[0], &receipts[len(receipts)-1]
	won, ok := linear.OutcomeOf(first)
	for i := range receipts {
		r := &receipts[i]
		inOrder := r.Accepted() && r.Head == steps[i].To.Head && r.Index == first.Index+int64(i)
		if !ok || won && !inOrder || !won && i > 0 && !r.MissedTip() {
			c.l.c.t.Errorf("step %d of a chain got %v %s and entry %d, the first one %v and entry %d",
				i, r.Code, r.Message(), r.Index, first.Code, first.Index)
			c.l.stop.Store(true)
			return
		}
	}

	op.Output = linear.Output{Won: won, Head: last.Head}
	c.l.record(id, op)
	delete(c.known, id)
	if won {
		c.known[id] = linear.Tip{Head: last.Head, State: last.State}
		if len(steps) > 1 {
			c.l.chains.Add(1)
		}
	}
}

// registerAgents registers the agent of every client with a first proof.
func (l *linearRun) registerAgents(callers []*linearClient) {
	leader := l.c.awaitLeader()
	for _, c := range callers {
		l.c.mustOpenSession(leader, c.agent, fmt.Sprintf("warm-%d", c.number))
	}
}

// resolvePending looks up steps with an unknown outcome in the ledger. A step that is not there had no effect. Any
// other step may have taken effect at any time after its call.
func (l *linearRun) resolvePending() (settled int) {
	leader := l.c.awaitLeader()
	err := leader.current().Read(l.c.t.Context(), func(s StateMachine) error {
		v, err := s.View()
		if err != nil {
			return err
		}

		for _, p := range l.pending {
			r, err := v.Receipt(p.digest)
			if errors.Is(err, fsm.ErrNotFound) {
				continue
			}

			won, ok := linear.OutcomeOf(&r)
			if err != nil || !ok {
				return fmt.Errorf("a step of unknown outcome became %v: %w", r.Code, err)
			}

			settled++
			l.history[p.session] = append(l.history[p.session], porcupine.Operation{
				ClientId: p.client, Input: p.input, Call: p.call,
				Output: linear.Output{Won: won, Head: r.Head}, Return: math.MaxInt64,
			})
		}

		return v.Close()
	})
	if err != nil {
		l.c.t.Fatal(err)
	}
	return settled
}

// checkHistory checks every session with porcupine and returns the first one that is not linearizable.
func (l *linearRun) checkHistory() (session string, result porcupine.CheckResult) {
	for id, ops := range l.history {
		if result := linear.CheckHistory(ops, linearCheckLimit); result != porcupine.Ok {
			return id, result
		}
	}
	return "", porcupine.Ok
}

// visualizeHistory writes a picture of a history that is not linearizable.
func (l *linearRun) visualizeHistory(session string) {
	_, info := porcupine.CheckOperationsVerbose(linear.Model(), l.history[session], linearCheckLimit)
	f, err := os.CreateTemp("", "bizra-history-*.html")
	if err != nil {
		l.c.t.Fatal(err)
	}
	if err := errors.Join(porcupine.Visualize(linear.Model(), info, f), f.Close()); err != nil {
		l.c.t.Fatal(err)
	}
	l.c.t.Logf("open %s in a browser", f.Name())
}

// TestLinearizable runs a real region (libp2p, bolt or raft-wal, Pebble) with leader failures and partitions, also in
// one direction. 16 clients read the same sessions and add chains of steps. Then porcupine looks for an order that
// explains their results.
//
// RAPID_SEED repeats the random choices. BIZRA_OPERATIONS sets the number of operations: `make check-soak` uses
// 200,000. The faults take some time whatever the clients do, so without it the clients pause, and leave the processors
// to other tests.
func TestLinearizable(t *testing.T) {
	check.E2E(t)

	target, pause := linearOperations, linearPause
	if text := os.Getenv("BIZRA_OPERATIONS"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < linearOperationsMin {
			t.Fatalf("BIZRA_OPERATIONS=%q: a number of at least %d", text, linearOperationsMin)
		}
		target, pause = n, 0
	}

	seed := check.Seed(t)
	l := newLinearRun(t, target)
	l.pause = pause
	callers := make([]*linearClient, linearClients)
	for i := range callers {
		callers[i] = l.newClient(i, seed)
	}

	l.registerAgents(callers)
	var clients sync.WaitGroup
	for _, c := range callers {
		clients.Go(c.run)
	}

	l.injectFaults(rand.New(rand.NewPCG(seed, math.MaxUint64)))
	l.stop.Store(true)
	clients.Wait()
	unknown := len(l.pending)
	settled := l.resolvePending()
	took := time.Since(l.began)
	session, result := l.checkHistory()
	if result != porcupine.Ok {
		t.Errorf("session %s: %v: no order explains what its clients saw", session, result)
		l.visualizeHistory(session)
	}

	conflicts := float64(l.losses) / float64(l.wins+l.losses)
	t.Logf("%d operations of %d clients in %v, checked in %v: %d reads, %d steps, %.0f %% of them lost; %d of unknown outcome, %d of them took effect or were refused; %d changes of the leader, faults %v, %d reads held back by cuts; %d sessions",
		l.decided.Load(), linearClients, took, time.Since(l.began)-took, l.reads, l.wins+l.losses, 100*conflicts, unknown, settled, l.leads.Load()-1, l.faults, l.partitions.delayedReads, len(l.history))
	if l.decided.Load() < int64(target) || l.leads.Load()-1 < linearLeaderChanges || l.oneWay < linearOneWayCuts || conflicts < linearConflicts || l.partitions.delayedReads == 0 || l.chains.Load() == 0 {
		t.Error("that was too little: the test does not test")
	}
	l.awaitConvergence()
}

// awaitConvergence waits until all replicas have the same ledger. None may have stopped.
func (l *linearRun) awaitConvergence() {
	root := func(n *realNode) (size int64, root string) {
		n.withView(l.c.t, func(v *fsm.View) {
			var err error
			if size, err = v.Ledger().Size(); err == nil {
				var h [32]byte
				h, err = v.Ledger().Root(size)
				root = fmt.Sprintf("%x", h)
			}
			if err != nil {
				l.c.t.Error(err)
			}
		})
		return size, root
	}

	check.Eventually(l.c.t, check.Patience, "all replicas to hold the same", func() bool {
		size, first := root(l.c.nodes[0])
		for _, n := range l.c.nodes[1:] {
			if s, r := root(n); s != size || r != first {
				return false
			}
		}
		return true
	})

	for _, n := range l.c.nodes {
		if err := n.current().Failed(); err != nil {
			l.c.t.Errorf("%s stopped: %v", n.id, err)
		}
	}
}

// injectFaults causes one fault after another, of all kinds in turn, until the test has run long enough.
func (l *linearRun) injectFaults(rng *rand.Rand) {
	kinds := []string{
		"transfer", "leader speaks, hears nothing", "leader hears, speaks to nobody", "leader is alone",
		"one way to one follower", "leader crashes",
	}
	began, limit := time.Now(), 2*time.Minute+time.Duration(l.target)*3*time.Millisecond
	for !l.stop.Load() {
		rng.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		for _, kind := range kinds {
			<-time.After(time.Duration(200+rng.IntN(400)) * time.Millisecond)
			l.injectFault(rng, kind)
			l.faults[kind]++
		}

		if l.decided.Load() >= int64(l.target) && l.leads.Load() > linearLeaderChanges && l.oneWay >= linearOneWayCuts {
			return
		}
		if check.TooSlow(time.Since(began), limit) { // otherwise, only the timeout of `go test` ends the run
			l.c.t.Errorf("%d operations and %d changes of the leader so far, and the time is up",
				l.decided.Load(), l.leads.Load()-1)
			return
		}
	}
}

func (l *linearRun) injectFault(rng *rand.Rand, kind string) {
	leader := l.c.awaitLeader()
	var others []*realNode
	for _, n := range l.c.nodes {
		if n != leader {
			others = append(others, n)
		}
	}

	between := func(from, to *realNode) { l.partitions.set(from.id, to.id, true) }
	lasts := time.Duration(600+rng.IntN(900)) * time.Millisecond
	switch kind {
	case "transfer":
		_ = leader.current().LeadershipTransfer(l.c.t.Context(), "") // it may fail under load
		return
	case "leader crashes":
		leader.current().fail(errors.New("crashed by the test"))
		if err := leader.current().Close(); err != nil {
			l.c.t.Errorf("crash %s: %v", leader.id, err)
		}
		if err := l.c.newRegion(leader).Start(l.c.t.Context()); err != nil {
			l.c.t.Fatal(err)
		}
		return
	case "one way to one follower":
		l.oneWay++
		between(leader, others[rng.IntN(len(others))])
	case "leader speaks, hears nothing":
		l.oneWay++
		for _, o := range others {
			between(o, leader)
		}
	case "leader hears, speaks to nobody":
		l.oneWay++
		for _, o := range others {
			between(leader, o)
		}
	default:
		for _, o := range others {
			between(o, leader)
			between(leader, o)
		}
	}

	<-time.After(lasts)
	l.partitions.heal()
}

// The check must detect a region in which any node serves reads.
func TestLinearizable_DetectsStaleReads(t *testing.T) {
	check.E2E(t)

	seed := check.Seed(t)
	l := newLinearRun(t, 0)
	l.stale = true
	callers := make([]*linearClient, 4)
	for i := range callers {
		callers[i] = l.newClient(i, seed)
	}

	l.registerAgents(callers)
	for round := range 20 {
		var clients sync.WaitGroup
		l.stop.Store(false)
		for _, c := range callers {
			clients.Go(c.run)
		}

		check.Eventually(t, check.Patience, "some operations", func() bool {
			return l.decided.Load() > int64(300*(round+1))
		})
		l.stop.Store(true)
		clients.Wait()
		if session, result := l.checkHistory(); result == porcupine.Illegal {
			t.Logf("found out at session %s after %d operations", session, l.decided.Load())
			return
		}
	}

	t.Errorf("%d operations, %d of them stale reads, and nothing was found", l.decided.Load(), l.reads)
}
