package integration_test

import (
	"context"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// memoryRegion is the real state machine behind the real HTTP API, without Raft and disks. So tests of the first tier
// can use it. It serves what a workstation needs to record private calls.
type memoryRegion struct {
	api.Backend // the methods that such a workstation never needs
	url         string

	mu     sync.Mutex
	ledger *testregion.Region
}

// newMemoryRegion starts a region with the default rules.
func newMemoryRegion(t *testing.T) *memoryRegion {
	t.Helper()
	fed := fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration, fsmtest.Lenient)
	region := &memoryRegion{ledger: testregion.NewAt(t, fed, "a", time.Now().UnixMilli())}

	handler, err := api.New(region, api.Config{Registry: prometheus.NewRegistry(), Open: true})
	check.NoError(t, err)
	server := httptest.NewServer(handler.Handler())
	t.Cleanup(server.Close)

	region.url = server.URL
	return region
}

func (r *memoryRegion) OpenRegistration() bool { return true }

func (r *memoryRegion) Changed() <-chan struct{} { return nil }

func (r *memoryRegion) View(context.Context, api.Consistency) (*fsm.View, error) {
	return r.ledger.Machine.View()
}

func (r *memoryRegion) Submit(_ context.Context, submissions [][]byte) (results []api.ProofResult, _ error) {
	for _, submission := range submissions {
		proof, err := pci.Decode(submission)
		if err != nil {
			return nil, err
		}
		results = append(results, api.ProofResult{Receipt: r.apply(proof).Public(0)})
	}
	return results, nil
}

func (r *memoryRegion) apply(proof *pci.Envelope) *fsm.Receipt {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.ledger.Now = time.Now().UnixMilli()
	return &r.ledger.Submit(proof)[0]
}

// registerAttended registers an agent of a home as one that runs on a person's machine.
func (r *memoryRegion) registerAttended(t *testing.T, home *governtest.Home, name string) {
	t.Helper()
	key, err := home.Key(home.AgentID(name))
	check.NoError(t, err)

	agent := operate.RegisterAgent(operate.Agent{
		ID: home.AgentID(name), Key: key.Public(), Owner: "ada", Type: "PAT", Attended: true,
	})
	agent.Data["region"] = "a"
	operator := r.ledger.Fed.Operator("a", time.Now().UnixMilli())
	if receipt := r.apply(operator.Sign(action.AgentRegister, agent.Data, "")); !receipt.Accepted() {
		t.Fatalf("the registration of %s was denied: %s", name, receipt.Message())
	}
}

// proofs returns the proofs in the ledger, the oldest first.
func (r *memoryRegion) proofs(t *testing.T) (all []recordedProof) {
	t.Helper()
	view := r.ledger.View()
	for index := range check.Must(view.Ledger().Size()) {
		text, err := view.EntryBytes(index)
		check.NoError(t, err)
		all = append(all, proofsOf(t, text)...)
	}
	return all
}

// rowsOf returns the rows that a reader makes of some proofs.
func rowsOf(proofs []recordedProof) (rows []*calls.Row) {
	followups := map[int64]*calls.Followup{}
	for _, proof := range proofs {
		if row := calls.Of(proof.entry); row != nil {
			rows = append(rows, row)
		}
		if followup := calls.FollowupOf(proof.entry); followup != nil {
			followups[followup.Call] = followup
		}
	}

	for _, row := range rows {
		row.Complete(followups[row.Awaits], time.Now())
	}
	return rows
}
