package submit

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

func TestNoBatchIsDueWithoutProofs(t *testing.T) {
	for _, closed := range []bool{false, true} {
		q := queueOver(alone(), Config{workers: 1})
		q.closed = closed
		if q.isBatchDue() {
			t.Errorf("empty queue, closed is %v: a batch is due, want none so that the workers end", closed)
		}
	}
}

func TestOneProofOccupiesOneWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(4, nil)
		g.busyWorkers = 4
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := g.submit(t.Context(), "a", proofsOf("a", 1)...); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()

		g.Queue.mu.Lock()
		g.busyWorkers = 0
		g.startWorkers()
		if g.busyWorkers != 1 {
			t.Errorf("%d workers started for one waiting proof, want 1", g.busyWorkers)
		}
		g.Queue.mu.Unlock()
		wg.Wait()
	})
}

func TestOnlyABadSignatureCostsItsSourceExtraTurns(t *testing.T) {
	valid := proofsOf("a", 1)[0]
	for name, c := range map[string]struct {
		raw   []byte
		extra float64
	}{"valid": {valid, 0}, "malformed": {[]byte("{"), 0}, "forged": {forged(valid), badSignatureCost}} {
		synctest.Test(t, func(t *testing.T) {
			g := newGated(1, nil)
			from := g.admitted(t, sourceName{"a", true}, 1)
			err := g.submitOf(t.Context(), from, [][]byte{c.raw})
			if want := proofCost(c.raw) + c.extra; err != nil || from.servedCost != want {
				t.Errorf("a %s proof costs %v (%v), want %v", name, from.servedCost, err, want)
			}
		})
	}
}

func TestOnlyOperatorsAndTheRecoveryKeyMayAttachADocument(t *testing.T) {
	recovery := fsmtest.Key("recovery")
	fed := fsmtest.New(2, 1, func(d *federation.Document) { d.Regions[0].RecoveryKey = recovery.Public() })
	operator := fed.Operator("a", startMillis)
	q := queueOver(alone(), Config{Access: p2p.NewAccess(p2p.AccessConfig{Region: "a"})})

	if q.mayAdopt(operator.Sign(action.FederationAdopt, fed.Adopts(), "")) {
		t.Error("a node that knows no operators yet takes a document, want it dropped")
	}
	if err := q.cfg.Access.SetDocument(fed.Document); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name   string
		sender *fsmtest.Sender
		action string
		want   bool
	}{
		{"an operator", operator, action.FederationAdopt, true},
		{"an operator", operator, action.FederationApprove, true},
		{"an operator", operator, action.AgentRegister, false},
		{"the recovery key", fed.Keyholder(recovery, startMillis), action.FederationAdopt, true},
		{"another region's operator", fed.Operator("b", startMillis), action.FederationAdopt, false},
	} {
		if got := q.mayAdopt(c.sender.Sign(c.action, fed.Adopts(), "")); got != c.want {
			t.Errorf("%s by %s: mayAdopt returns %v, want %v", c.action, c.name, got, c.want)
		}
	}
}
