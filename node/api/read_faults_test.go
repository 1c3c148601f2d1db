package api_test

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// faultyStore fails one read of its snapshots.
type faultyStore struct {
	store.Store
	countdown atomic.Int64 // the read that brings it to 0 fails
}

func (s *faultyStore) inject() error {
	if s.countdown.Add(-1) == 0 {
		return errors.New("injected fault")
	}
	return nil
}

func (s *faultyStore) Snapshot() (store.Snapshot, error) {
	snapshot, err := s.Store.Snapshot()
	return faultySnapshot{snapshot, s}, err
}

type faultySnapshot struct {
	store.Snapshot
	of *faultyStore
}

func (s faultySnapshot) Get(key []byte) ([]byte, error) {
	if err := s.of.inject(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

func (s faultySnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.of.inject(); err != nil {
		return err
	}
	return s.Snapshot.Scan(lower, upper, visit)
}

// expectFaultsReported fails each read of each request in turn. A client would take a shorter list, a 404 or a 403 as
// a fact about the ledger.
func expectFaultsReported(t *testing.T, r *testregion.Region, who visitor, targets ...string) {
	t.Helper()
	disk := &faultyStore{Store: r.Store}
	faulty := *r
	faulty.Machine = check.Must(fsm.Open(disk, fsm.Config{Region: r.Name}))
	t.Cleanup(func() { check.NoError(t, faulty.Machine.Close()) })

	cfg, _ := configWithTokens()
	cfg.RequestsPerSecond = -1
	cfg.CallIndex = newCallIndex(t, r)
	backend := &fakeBackend{region: &faulty}
	s, _ := newServer(t, backend, cfg)

	for _, target := range targets {
		disk.countdown.Store(0)
		want := who.send(s, http.MethodGet, target, "")
		if want.Code != http.StatusOK {
			t.Errorf("%s: %d %s, want 200", target, want.Code, want.Body)
			continue
		}

		reported := 0
		for read := int64(1); ; read++ {
			disk.countdown.Store(read)
			got := who.send(s, http.MethodGet, target, "")
			if disk.countdown.Load() > 0 {
				if reported == 0 || got.Body.String() != want.Body.String() {
					t.Errorf("%s after %d faults: %s, want some faults and %s", target, reported, got.Body, want.Body)
				}
				break
			}

			// A view repeats one of its reads after a fault, and the response is then complete.
			if got.Code >= http.StatusInternalServerError {
				reported++
			} else if got.Code != want.Code || got.Body.String() != want.Body.String() {
				t.Errorf("%s with a fault in read %d: %d %.200s, want a server error", target, read, got.Code, got.Body)
			}
		}
	}
	backend.expectViewsClosed(t)
}

func TestRead_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)

	r := testregion.New(t, fed, "a")
	agent := fed.Agent("alice", r.Now)
	operator := fed.Operator("a", r.Now)
	r.Accept(operator.Register("a", agent))
	opened := r.Accept(agent.Sign("session.open", openSessionData("alice"), ""))
	batch := grant.Batch{Add: []grant.Item{
		{Role: grant.ReadReplica, Key: fsmtest.Key("one").Public()}, {Role: grant.ReadReplica, Key: fsmtest.Key("two").Public()},
	}}
	r.Accept(operator.Sign(action.AccessGrant, batch.Data(fed.Document, "a"), ""))
	spent := r.Accept(agent.Sign("session.transition", fsmtest.Transition("alice", "active", "spent", map[string]any{"tokens": 1}), opened.Head))
	certify(r)

	expectFaultsReported(t, r, visitor{token: readerToken},
		"/v1/access?limit=1", "/v1/policy", "/v1/federation", "/v1/certificates", "/v1/market", "/v1/tree", "/checkpoint",
		"/tile/0/000.p/5", "/v1/spending", "/v1/spending?agents=a", "/v1/entries", "/v1/entries?agent=alice",
		"/v1/entries/"+hexOf(spent.Digest), "/v1/calls", "/v1/sessions", "/v1/entries/sessions", "/v1/sessions/alice",
		"/v1/sessions/alice/bundle", fmt.Sprintf("/v1/proofs/%x/bundle", spent.Digest),
		"/v1/agents", "/v1/agents/alice")
	expectFaultsReported(t, r, visitor{peer: agent.Key},
		"/v1/spending", "/v1/policy", fmt.Sprintf("/v1/proofs/%x/bundle", spent.Digest))
}

func TestApprovals_ReportStoreFaults(t *testing.T) {
	check.E2E(t)

	r, _ := newRefundsRegion(t)
	bot := r.Enroll("bot", "shop")
	inbox := "/v1/approvals?approver=" + hexOf(r.Enroll("fay", "fay", "finance").Key.Public())
	call, _ := r.CallWithApprovalRequest(bot, "refund", "why")
	request := "/v1/agents/bot/requests/" + call

	expectFaultsReported(t, r, visitor{token: readerToken}, "/v1/approvals", inbox, request)
	expectFaultsReported(t, r, visitor{peer: approverLogin("fay")}, "/v1/approvals", request)
	expectFaultsReported(t, r, visitor{peer: r.Enroll("workstation", "fay").Key}, inbox)
}
