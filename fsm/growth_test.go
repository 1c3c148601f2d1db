package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// metered counts the reads and writes of a store.
type metered struct {
	store.Store
	reads, steps, writes, bytes int // keys asked for, keys passed by scans, keys and bytes written
	packed                      int // reads of records that a store on disk may have packed
}

func (m *metered) Get(key []byte) ([]byte, error) {
	m.reads++
	if at := store.FindSeries(fsm.Series(), key); at >= 0 && fsm.Series()[at].ValueBytes == 0 {
		m.packed++
	}
	return m.Store.Get(key)
}

func (m *metered) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return m.scan(m.Store, lower, upper, visit)
}

func (m *metered) scan(r store.Reader, lower, upper []byte, visit func(key, value []byte) error) error {
	m.steps++
	return r.Scan(lower, upper, func(key, value []byte) error { m.steps++; return visit(key, value) })
}

func (m *metered) Snapshot() (store.Snapshot, error) {
	s, err := m.Store.Snapshot()
	return &meteredSnapshot{s, m}, err
}

func (m *metered) Commit(writes []store.Write) error {
	m.writes += len(writes)
	for i := range writes {
		m.bytes += len(writes[i].Key) + len(writes[i].Value)
	}
	return m.Store.Commit(writes)
}

type meteredSnapshot struct {
	store.Snapshot
	m *metered
}

func (s *meteredSnapshot) Get(key []byte) ([]byte, error) {
	s.m.reads++
	return s.Snapshot.Get(key)
}

func (s *meteredSnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return s.m.scan(s.Snapshot, lower, upper, visit)
}

// cost is the reads and writes of one operation.
type cost struct{ reads, steps, writes, bytes int }

func (m *metered) cost(of func()) cost {
	m.reads = 0
	m.packed = 0
	m.steps = 0
	m.writes = 0
	m.bytes = 0
	of()
	return cost{m.reads, m.steps, m.writes, m.bytes}
}

// growing is a ledger with one proof for each second of log time. Each proof has its own session.
type growing struct {
	*rig
	st     *metered
	agents []*fsmtest.Sender
	opened int
}

func (g *growing) open() *pci.Envelope {
	a := g.agents[g.opened%len(g.agents)]
	a.NowMillis = g.now
	g.opened++
	return a.Sign("session.open", open(fmt.Sprintf("s%d", g.opened)), "")
}

func (g *growing) fill(until int64) {
	for g.size() < until {
		g.now += 1000
		g.want(pci.Success, g.open())
		if g.size()%100 == 0 {
			g.sealed()
		}
	}
	g.sealed()
}

// costs returns the costs of the frequent operations at the ledger's current size.
func (g *growing) costs() map[string]cost {
	proofs := func() {
		for range 16 {
			g.now += 1000
			g.want(pci.Success, g.open())
		}
	}

	costs := map[string]cost{"proofs": g.st.cost(proofs), "a seal and its certificate": g.st.cost(g.sealed)}
	if err := g.m.Close(); err != nil {
		g.t.Fatal(err)
	}

	start := g.st.cost(g.rig.open)
	start.steps -= int(g.size()) // its rows, which are read once for the names
	costs["to start"] = start
	costs["a receipt and a session"] = g.st.cost(func() {
		v := g.view()
		e, err := v.Entry(g.size() / 2)
		if err != nil || e.Envelope == nil {
			g.t.Fatalf("%+v, %v", e, err)
		}
		if _, err := v.Receipt(e.Envelope.Digest()); err != nil {
			g.t.Fatal(err)
		}
		if _, err := v.Session(fmt.Sprintf("s%d", g.opened)); err != nil {
			g.t.Fatal(err)
		}
	})

	return costs
}

// TestCostsDoNotGrowWithTheLedger: with ten times as many entries and sessions, frequent operations must not read or
// write ten times as much. They may only pay for the depth of two trees, which have three more levels.
func TestCostsDoNotGrowWithTheLedger(t *testing.T) {
	const small, large, levels = 600, 6000, 2.0
	g := &growing{st: &metered{Store: store.NewMemory()}}
	g.rig = &rig{t: t, fed: fsmtest.New(1, 1, fsmtest.OpenRegistration), st: g.st, now: start}
	g.rig.open()
	g.apply(fsm.EncodeGenesis(g.now, g.fed.Document.Canonical()))
	for i := range 8 {
		g.agents = append(g.agents, g.fed.Agent(fmt.Sprintf("agent-%d", i), g.now))
	}

	g.fill(small)
	before := g.costs()
	g.fill(large)
	after := g.costs()
	for what, b := range before {
		a := after[what]
		t.Logf("%s: %+v with %d entries, %+v with %d", what, b, small, a, large)
		for _, n := range [][2]int{{b.reads, a.reads}, {b.steps, a.steps}, {b.writes, a.writes}, {b.bytes, a.bytes}} {
			if float64(n[1]) > levels*float64(n[0])+8 {
				t.Errorf("%s: %+v with %d entries, %+v with %d", what, b, small, a, large)
			}
		}
		if a.reads == 0 {
			t.Errorf("%s: nothing was read: the test does not test", what)
		}
	}
}
