package invariant

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// fixture is a running world with its auditor, in which an agent opens sessions in region a.
type fixture struct {
	*world.World
	Auditor  *Auditor
	agent    *fsmtest.Sender
	sessions int
}

// withMarkets gives every region a market, which needs registered agents.
func withMarkets(d *federation.Document) {
	d.Constitution.Limits.OpenRegistration = false
	fsmtest.Market(d)
}

func startFixture(t *testing.T, cfg world.Config) *fixture {
	t.Helper()
	created, err := world.New(cfg)
	check.NoError(t, err)

	w := &fixture{World: created, Auditor: NewAuditor(created), agent: created.Fed.Agent("agent", 0)}
	t.Cleanup(func() { _, _ = w.Auditor.Close(), w.Close() })
	noReadReplicas := func(context.Context) error { return nil }
	check.NoError(t, w.Start(context.Background(), w.Auditor, noReadReplicas))

	if !w.Fed.Document.Constitution.Limits.OpenRegistration {
		registration := w.Fed.Operator("a", time.Now().UnixMilli()).Register("a", w.agent)
		check.NoError(t, world.Refusal(w.Leader("a").Submit(t.Context(), registration.Canonical())))
	}
	return w
}

func (w *fixture) openSession(t *testing.T, change ...func(*pci.Draft)) submit.Result {
	t.Helper()
	w.sessions++
	w.agent.NowMillis = time.Now().UnixMilli()
	data := map[string]any{"region": "a", "session": fmt.Sprint("s", w.sessions)}

	decided, err := w.Leader("a").Submit(t.Context(), w.agent.Sign(action.SessionOpen, data, "", change...).Canonical())
	check.NoError(t, err)
	return decided
}

// submitSessions opens sessions, and returns the index of the last entry.
func (w *fixture) submitSessions(t *testing.T, sessions int) (last int64) {
	t.Helper()
	for range sessions {
		decided := w.openSession(t)
		check.NoError(t, world.Refusal(decided, nil))
		w.Auditor.Acknowledged("a", &decided.Receipt)
		last = decided.Receipt.Index
	}
	return last
}

// openSessionAs opens a session, and tells the auditor that the response is that to another proof.
func (w *fixture) openSessionAs(t *testing.T, claimed Proof, change ...func(*pci.Draft)) {
	t.Helper()
	decided := w.openSession(t, change...)
	gates := map[pci.Code]string{pci.Success: "", pci.RejectIhsanBelowMin: "ihsan"}
	by, known := gates[decided.Receipt.Code]
	if !known || decided.Reject != nil {
		t.Fatalf("opening a session gave %+v, want one of the codes %v", decided, gates)
	}
	w.Auditor.Decided("a", claimed, &decided, by)
}

func (w *fixture) awaitCertificate(t *testing.T, index int64) {
	t.Helper()
	check.NoError(t, w.Within(t.Context(), 20*time.Second, "a certificate of a", func() (bool, error) {
		return w.Auditor.Certified("a") > index, nil
	}))
}

func (w *fixture) lastCheckpoint(t *testing.T) (unsigned *entry.UnsignedCheckpoint) {
	t.Helper()
	check.NoError(t, w.Leader("a").Read(func(v *fsm.View) (err error) {
		unsigned, err = v.LastCheckpoint()
		return err
	}))
	return unsigned
}

// reportSettlement shows the auditor an epoch that left these holdings of gpus, and records a Gini coefficient of 0.
func (w *fixture) reportSettlement(gpus ...int64) {
	settled := Settlement{Region: "a", Epoch: outcome.Epoch{Number: 1}}
	settled.Units[market.GPU] = gpus
	w.Auditor.equality.check(settled)
}
