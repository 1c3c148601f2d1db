package approval_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// stepEntry is the index of every step's entry in a fakeRegion.
const stepEntry = 7

// fakeRegion accepts every proof, and reports whatever a test has set. It checks nothing, so only the checks of
// package approval can stop a call.
type fakeRegion struct {
	mu sync.Mutex
	regionState
}

type regionState struct {
	request   wire.Request // of every call; none if its state is ""
	session   wire.Session // for every ID
	entry     wire.Entry
	agents    []wire.Agent
	approvals []wire.Approval

	approvalKind string    // in the receipt of a step that names an approval
	rejection    string    // reason for which such a step is rejected, or ""
	spends       int       // number of such steps
	lastData     pci.Value // payload.data of the last proof
	ends         int       // number of approval.end proofs
}

// newHomeWithRegion returns a home with the default rules and the given ones, and its region. The outbox submits only
// steps that are submitted ahead.
func newHomeWithRegion(t *testing.T, rules ...effect.Rule) (*governtest.Home, *fakeRegion) {
	t.Helper()
	region := &fakeRegion{regionState: regionState{approvalKind: outcome.ApprovalSigned}}
	region.session = wire.Session{
		Opener: "opener",
		Opened: fromNow(0),
		Last:   wire.Tip{State: "computing", Index: stepEntry},
	}
	server := httptest.NewServer(region)
	t.Cleanup(server.Close)

	h := governtest.NewOfflineHome(t)
	check.NoError(t, h.Configure(func(c *settings.Config) { c.Nodes = []string{server.URL} }))
	h.Outbox().SubmitTimeout = time.Millisecond

	active := settings.DefaultPolicy()
	active.Region = "eu"
	active.Document = strings.Repeat("0", 64)
	active.Rules = slices.Concat(active.Rules, rules)
	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), active, false))
	return h, region
}

func fromNow(d time.Duration) outcome.Time { return outcome.Time(time.Now().Add(d).UnixMilli()) }

func (r *fakeRegion) update(change func(*regionState)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.regionState)
}

func (r *fakeRegion) read() (state regionState) {
	r.update(func(s *regionState) { state = *s })
	return state
}

func (r *fakeRegion) setRequest(state outcome.RequestState) {
	r.update(func(s *regionState) { s.request = wire.Request{State: state, Once: true} })
}

// runApproved lets a call spend a single-use approval. The call is then running, and has no request.
func (r *fakeRegion) runApproved(t *testing.T, h *governtest.Home, call *policy.Call) {
	t.Helper()
	r.setRequest(outcome.RequestApproved)
	if decision := h.Before(t.Context(), call); decision.Verdict != effect.Allow {
		t.Fatalf("the approved call gets %+v, want it allowed", decision)
	}
}

func (r *fakeRegion) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()

	path := req.URL.Path
	_, call, isRequest := strings.Cut(path, "/requests/")
	var body any
	switch {
	case path == "/v1/proofs":
		w.Header().Set("Content-Type", req.Header.Get("Content-Type"))
		proofs, _ := io.ReadAll(req.Body)
		for proof := range bytes.Lines(proofs) {
			_ = json.NewEncoder(w).Encode(r.apply(bytes.TrimSpace(proof)))
		}
		return
	case isRequest && r.request.State != "":
		request := r.request
		request.Call = call
		body = request
	case strings.HasPrefix(path, "/v1/sessions/"):
		body = r.session
	case strings.HasPrefix(path, "/v1/entries/"):
		body = r.entry
	case strings.HasSuffix(path, "/approvals"):
		body = wire.Approvals{Approvals: r.approvals}
	case path == "/v1/agents":
		isListed := func(agent wire.Agent) bool { return agent.AgentID <= req.URL.Query().Get("after") }
		body = wire.Agents{Agents: slices.DeleteFunc(slices.Clone(r.agents), isListed)}
	case path == "/v1/policy":
		body = wire.Policy{Region: "eu", PolicyHash: strings.Repeat("0", 64), DocumentDigest: strings.Repeat("0", 64)}
	default:
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusNotFound)
		_ = json.NewEncoder(w).Encode(wire.Problem{Status: http.StatusNotFound})
		return
	}

	w.Header().Set("Content-Type", wire.MediaJSON)
	_ = json.NewEncoder(w).Encode(body)
}

// apply returns the receipt of a proof. A step that names an approval spends it, and ends its request.
func (s *regionState) apply(proof []byte) *outcome.Receipt {
	env := check.Must(attachment.Envelope(proof, pci.Inspect))
	receipt := &outcome.Receipt{Version: 1, Digest: fmt.Sprintf("%x", env.Digest()), Index: new(int64(stepEntry))}
	receipt.Finality = outcome.FinalityCommitted
	receipt.Verdict = outcome.Allowed
	receipt.Ruling = &outcome.RuleDecision{Verdict: effect.Allow}

	s.lastData = env.Payload.Data
	if env.Payload.Action == "approval.end" {
		s.ends++
		s.request = wire.Request{}
	}
	approvalID := env.Payload.Data.At("approval").String()
	if approvalID == "" {
		return receipt
	}

	s.spends++
	s.request = wire.Request{}
	s.approvals = append(s.approvals, wire.Approval{Call: approvalID, Once: true, Spent: receipt.Index})
	receipt.Ruling.Approval = s.approvalKind
	if s.rejection != "" {
		receipt.Code = pci.RejectFateViolation
		receipt.Reason = s.rejection
		receipt.Verdict = outcome.Denied
	}
	return receipt
}

// grantStanding writes the file of a standing approval for [governtest.Bot].
func grantStanding(t *testing.T, h *governtest.Home, rule, project string) *approval.StandingApproval {
	t.Helper()
	standing, err := h.Approvals().NewStanding(rule, project, "")
	check.NoError(t, err, h.AddAgent(governtest.Bot))
	check.NoError(t, h.Approvals().ApproveStanding(standing, func(client.Grant) (string, error) { return "ada", nil }))
	return standing
}

// newRequest returns the identified request of a call, as it would be held for an hour.
func newRequest(t *testing.T, h *governtest.Home, call *policy.Call) *approval.Request {
	t.Helper()
	request := h.Approvals().NewRequest(governtest.NewAttempt(t, h, call))
	request.AgentID = h.AgentID(call.Agent)
	request.ExpiresAt = time.Now().Add(time.Hour)
	h.Approvals().Identify(request)
	return request
}

// wantContains checks that a message has a part.
func wantContains(t *testing.T, message any, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(message), part) {
		t.Errorf("got %.300q, want it to contain %q", fmt.Sprint(message), part)
	}
}
