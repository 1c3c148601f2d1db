package patterns

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/testnet"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestRegistered(t *testing.T) {
	a := testregion.New(t, fsmtest.New(2, 1, fsmtest.OpenRegistration), "a")
	alice, _ := a.Session("alice", "s1")
	stranger := a.Fed.Agent("stranger", alice.NowMillis)
	validate := Registered(a.Document, func(region string, fn func(*fsm.View) error) error {
		if region != "a" {
			return fsm.ErrNoState
		}
		return fsm.WithView(a.Machine, fn)
	})

	for name, c := range map[string]struct {
		agent  *fsmtest.Sender
		region string
		want   gossip.Result
	}{
		"a registered agent":         {alice, "a", gossip.Accept},
		"an unknown agent":           {stranger, "a", gossip.Ignore},
		"a region without a ledger":  {stranger, "b", gossip.Accept},
		"a region that is not known": {alice, "z", gossip.Ignore},
	} {
		p := pattern.Pattern{Region: c.region, Name: "p"}
		if got := validate(t.Context(), c.agent.Sign(action.PatternElevate, p.Data(), ""), &p); got.Result != c.want {
			t.Errorf("%s: %v (%s), want %v", name, got.Result, got.Why, c.want)
		}
	}
}

// countingRouter is a router that counts announcements.
type countingRouter struct {
	fakeRouter
	announced int
}

func (c *countingRouter) Announce(gossip.Topic, []byte, time.Time) error {
	c.announced++
	return nil
}

func TestShare_CommittedPatterns(t *testing.T) {
	a := testregion.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration), "a")
	alice, opened := a.Session("alice", "s1")
	p := pattern.Pattern{Region: "a", Name: "p", Statement: "it is so", Belief: 0.5, Potential: 0.5, Observations: 10}
	env := alice.Sign(action.PatternElevate, p.Data(), "")
	receipt := a.Accept(env)
	repeated, refused := receipt, receipt
	repeated.Repeated, refused.Code = true, pci.Success+1
	entryOf, err := a.View().Entry(receipt.Index)
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		leading           bool
		receipts          []fsm.Receipt
		entries           []*entry.Entry
		stored, announced int
	}{
		"the leader":     {leading: true, receipts: []fsm.Receipt{receipt}, stored: 1, announced: 1},
		"another voter":  {receipts: []fsm.Receipt{receipt}, stored: 1},
		"a read replica": {entries: []*entry.Entry{entryOf}, stored: 1},
		"no new pattern": {leading: true, receipts: []fsm.Receipt{opened, repeated, refused}},
	} {
		g := &countingRouter{}
		s := New(Config{
			Gossip:   g,
			Validate: acceptAll,
			State:    a.Machine,
			Leading:  func() bool { return c.leading },
			Go:       func(f func()) { f() },
			Logger:   testnet.DiscardLogger(),
		})

		s.ShareResult(t.Context(), &fsm.Result{Receipts: c.receipts})
		s.ShareEntries(t.Context(), c.entries)
		if s.Len() != c.stored || g.announced != c.announced {
			t.Errorf("%s: %d stored and %d announced, want %d and %d",
				name, s.Len(), g.announced, c.stored, c.announced)
		}
	}
}
