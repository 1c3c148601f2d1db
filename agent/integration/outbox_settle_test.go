package integration_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// ofOtherActions are the codes and reasons that neither session.open nor session.transition can get.
const ofOtherActions = `SUCCESS REJECT_QUORUM_FAILED REJECT_ADL_GINI_EXCEEDED REJECT_ADL_CONSERVATION
	REJECT_ADL_NEGATIVE_HOLDING REJECT_ADL_INVALID_TX REJECT_ADL_DUST_AMOUNT
	operators-only operators-too-few cosigners-expired agent-exists agent-unknown agent-revoked key-taken owner-differs
	voter-exists voter-unknown voter-id-spent too-many-voters last-voter needs-quorum one-region version-not-next
	self-registered document-differs generation-differs
	memory-unknown memory-exists memory-expired memory-scope-differs memory-gone memory-history-full memory-limit-reached
	memory-of-another-owner memory-of-another-team rules-changed rules-not-newer
	child-exists child-unknown child-removed too-many-children child-too-large child-too-many-regions child-is-parent
	children-only child-key-differs child-version-not-next child-adoption-invalid child-adoptions-spent child-quota
	anchor-certificate-invalid anchor-of-another-ledger anchor-of-another-generation anchor-document-differs
	anchor-not-newer anchor-not-extending
	approval-until-out-of-range approval-rule-unknown approval-limit-reached no-approver approves-itself
	approves-another-owner approver-not-demanded approval-not-once request-unknown request-differs
	approver-not-needed approvers-too-many
	heads-differ-in-state head-not-a-tip state-hash-not-a-head ancestor-not-found`

// refusalOutcome is what becomes of a record.
type refusalOutcome string

// refusal is one way in which a region can refuse a record.
type refusal struct {
	code    pci.Code
	reasons string // separated by spaces; "" if the code comes without a reason
	entry   bool   // the refusal gets a ledger entry
	status  int    // of the response, if the request fails as a whole

	// alone is the ending if only the record's own steps are refused. If every envelope is refused, isRecorded becomes
	// waitsAndDeny.
	alone refusalOutcome
}

const (
	isRecorded   refusalOutcome = "the ledger has it"
	waitsAndRuns refusalOutcome = "it waits, and calls run"
	waitsAndDeny refusalOutcome = "it waits, and calls are denied"
)

// ruleReasons come with a ruling.
const ruleReasons = "fate-rule-denies approval-needed approval-unknown approval-expired approval-spent approval-differs"

var refusals = []refusal{
	{code: pci.RejectSchema, alone: isRecorded},
	{code: pci.RejectSignature, alone: isRecorded},
	{code: pci.RejectNonceReplay, alone: waitsAndDeny},
	{code: pci.RejectTimestampStale, alone: waitsAndDeny},
	{code: pci.RejectTimestampFuture, alone: waitsAndDeny},
	{code: pci.RejectRoleViolation, alone: waitsAndDeny}, // unknown, revoked, or with another key
	{code: pci.RejectInternalError, alone: waitsAndRuns},
	{code: pci.RejectRateLimited, alone: waitsAndRuns},
	{code: pci.RejectRateLimited, reasons: "analysis-stale quota shared-quota invitation-quota", alone: waitsAndRuns},
	{code: pci.RejectRateLimited, reasons: "region-recovered", alone: waitsAndRuns},
	{code: pci.RejectStateMismatch, reasons: "session-unknown state-hash-not-a-tip", alone: waitsAndDeny},

	{
		code:    pci.RejectPolicyMismatch,
		reasons: "policy-hash-differs open-names-other-document",
		entry:   true,
		alone:   waitsAndDeny,
	},
	{code: pci.RejectStateMismatch, reasons: "session-exists", entry: true, alone: isRecorded},
	{code: pci.RejectIhsanBelowMin, reasons: "ihsan-below-min", entry: true, alone: isRecorded},
	{code: pci.RejectSNRBelowMin, reasons: "snr-below-min", entry: true, alone: isRecorded},
	{
		code:    pci.RejectRoleViolation,
		reasons: "agents-only agent-type-differs agent-not-of-session",
		entry:   true,
		alone:   isRecorded,
	},
	{code: pci.RejectBudgetExceeded, reasons: "budget-tier-fixed budget-exceeded unlicensed", entry: true, alone: isRecorded},
	{
		code:    pci.RejectInvariantFailed,
		reasons: "step-not-allowed no-running-call recovery-needs-reason too-many-tips too-many-lasting-records",
		entry:   true,
		alone:   isRecorded,
	},
	{
		code:    pci.RejectFateViolation,
		reasons: "fate-below-min effects-not-evaluated",
		entry:   true,
		alone:   isRecorded,
	},
	{code: pci.RejectFateViolation, reasons: ruleReasons, entry: true, alone: isRecorded},
	{code: pci.RejectInvariantFailed, reasons: "of-a-later-version", entry: true, alone: isRecorded},

	{status: http.StatusUnauthorized, alone: waitsAndDeny},
	{status: http.StatusForbidden, alone: waitsAndDeny},
	{status: http.StatusNotFound, alone: waitsAndDeny},
	{status: http.StatusRequestEntityTooLarge, alone: waitsAndDeny},
	{status: http.StatusInternalServerError, alone: waitsAndRuns},
}

// refusingProxy is a proxy in front of a node that responses in its place.
type refusingProxy struct {
	t    *testing.T
	node *nodetest.Node
	refusal
	reason     string
	everything bool // it refuses to open any session, so no stand-in helps

	refused atomic.Int64
	ended   atomic.Bool
}

func (p *refusingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost || p.ended.Load() {
		node, _ := url.Parse(p.node.URL)
		httputil.NewSingleHostReverseProxy(node).ServeHTTP(w, r)
		return
	}
	if p.status != 0 {
		p.refused.Add(1)
		http.Error(w, "The node says so.", p.status)
		return
	}

	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Content-Type", wire.MediaNDJSON)
	for line := range bytes.Lines(body) {
		// The node itself refuses the steps that build on a refused one.
		if (p.everything && bytes.Contains(line, []byte(`"region":`))) || bytes.Contains(line, []byte(`"tool":"model"`)) {
			json.NewEncoder(w).Encode(p.receipt(line))
		} else {
			w.Write((&batchProxy{t: p.t, node: p.node}).forward([][]byte{line}))
		}
	}
}

func (p *refusingProxy) receipt(line []byte) *outcome.Receipt {
	p.refused.Add(1)
	envelope, err := pci.Inspect(bytes.TrimSpace(line))
	if err != nil {
		p.t.Error(err)
		return nil
	}

	receipt := &outcome.Receipt{
		Version:  1,
		Digest:   fmt.Sprintf("%x", envelope.Digest()),
		Code:     p.code,
		Name:     p.code.String(),
		Reason:   p.reason,
		Message:  "The node says so.",
		Finality: outcome.FinalityRefused,
	}
	if p.entry {
		receipt.Index = new(int64(1))
		receipt.Finality = outcome.FinalityCommitted
	}
	if p.reasons == ruleReasons {
		receipt.Ruling = &outcome.RuleDecision{Rule: "mine", Verdict: effect.Deny, Effect: effect.UnknownTool()}
	}
	return receipt
}

func tryRefusal(t *testing.T, proxy *refusingProxy) {
	server := httptest.NewServer(proxy)
	defer server.Close()
	h := newManualHome(t, server.URL)
	_, seen := readLedgerFrom(t, proxy.node, 1<<40)

	runModelCall(t, h, "s1")
	for range 2 { // a refusal that a new envelope should cure gets one pause before calls are denied
		if _, err := h.Flush(t.Context()); err != nil && !errors.Is(err, outbox.ErrUndecided) {
			t.Fatal(err)
		}
	}

	got := isRecorded
	if governtest.OutboxLen(t, h) > 0 {
		got = waitsAndRuns
	}
	if denied := denialReason(t, h); denied != "" {
		got = waitsAndDeny
		if !strings.Contains(denied, "The node says so.") || !strings.Contains(denied, "operator") {
			t.Errorf("the denial says %q, want the node's reason and what to do", denied)
		}
	}

	want := proxy.alone
	if proxy.everything && want == isRecorded {
		want = waitsAndDeny
	}
	if got != want || proxy.refused.Load() == 0 {
		t.Fatalf("after %d refusals of the record, %s; want that %s", proxy.refused.Load(), got, want)
	}

	// Time alone must not make the ledger grow.
	if before := proxy.refused.Load(); proxy.entry && got == waitsAndDeny {
		retryAfterPause(t, h)
		if more := proxy.refused.Load() - before; more > 0 {
			t.Errorf("after the pause, %d more refusals got an entry, want none", more)
		}
	}

	proxy.ended.Store(true)
	governtest.Flush(t, h)
	proofs, _ := readLedgerFrom(t, proxy.node, seen)
	if tokens := tokensIn(proofs); tokens != responseTokens {
		t.Errorf("in the end, the ledger has %q with %d tokens, want %d", summarize(proofs), tokens, responseTokens)
	}
	if denied := denialReason(t, h); denied != "" {
		t.Errorf("after the end of the refusal, a call is denied: %s", denied)
	}
}

// declaredReasons returns the constants of the state machine whose names begin with "reason".
func declaredReasons(t *testing.T) (reasons []string) {
	t.Helper()
	machine, _ := filepath.Glob("../../fsm/*.go")
	modules, _ := filepath.Glob("../../fsm/*/*.go")
	sessions, _ := filepath.Glob("../../governance/session/*.go")

	for _, path := range slices.Concat(machine, modules, sessions) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		check.NoError(t, err)

		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 || strings.HasSuffix(path, "_test.go") {
				continue
			}
			value, ok := spec.Values[0].(*ast.BasicLit)
			if ok && value.Kind == token.STRING && strings.HasPrefix(strings.ToLower(spec.Names[0].Name), "reason") {
				reasons = append(reasons, strings.Trim(value.Value, `"`))
			}
		}
	}

	if !slices.Contains(reasons, "quota") || !slices.Contains(reasons, "session-exists") ||
		!slices.Contains(reasons, "agent-unknown") {
		t.Fatalf("the source of the state machine has the reasons %v, want all", reasons)
	}
	return reasons
}

// TestRefusal_NeverLosesRecord lets a node refuse the record of a paid request in each way. The record must reach the
// ledger with what it has spent, or stay in the outbox until the refusal ends. If it cannot end by itself, calls must
// be denied.
func TestRefusal_NeverLosesRecord(t *testing.T) {
	check.E2E(t)

	node := startRegion(t)
	covered := strings.Fields(ofOtherActions)

	for _, r := range refusals {
		for reason := range strings.SplitSeq(r.reasons, " ") {
			covered = append(covered, r.code.String(), reason)
			for _, everything := range []bool{false, true} {
				t.Run(fmt.Sprintf("%v %s %d everything=%v", r.code, reason, r.status, everything), func(t *testing.T) {
					tryRefusal(t, &refusingProxy{t: t, node: node, refusal: r, reason: reason, everything: everything})
				})
			}
		}
	}

	known := declaredReasons(t)
	for _, code := range pci.Codes() {
		known = append(known, code.String())
	}
	for _, name := range known {
		if !slices.Contains(covered, name) {
			t.Errorf("%s is new: add it to refusals, or to ofOtherActions if no record can get it", name)
		}
	}
}

// TestRefusal_WithoutReceiptIsReportedAndRetried uses a node that refuses a record before the region decides about it.
// No record may be lost, and the user must learn the reason. Afterward, the region accepts the waiting records.
func TestRefusal_WithoutReceiptIsReportedAndRetried(t *testing.T) {
	check.E2E(t)

	for code, c := range map[pci.Code]struct {
		rejected int // records
		says     string
	}{
		pci.RejectInternalError:   {0, "INTERNAL_ERROR"}, // which means "send the same envelope again"
		pci.RejectRateLimited:     {0, "RATE_LIMITED"},
		pci.RejectRoleViolation:   {0, "ROLE_VIOLATION"},
		pci.RejectTimestampStale:  {0, "this machine's clock is behind the region's"},
		pci.RejectTimestampFuture: {0, "this machine's clock is ahead of the region's"},
		pci.RejectSchema:          {1, "SCHEMA"},
	} {
		t.Run(code.String(), func(t *testing.T) {
			n := startRegion(t)
			at, err := url.Parse(n.URL)
			if err != nil {
				t.Fatal(err)
			}

			well := httputil.NewSingleHostReverseProxy(at)
			faulty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/v1/proofs") {
					w.Header().Set("Content-Type", wire.MediaNDJSON)
					body, _ := io.ReadAll(r.Body)
					for range bytes.Lines(body) {
						fmt.Fprintln(w, problemLine(code))
					}
					return
				}
				well.ServeHTTP(w, r)
			}))
			defer faulty.Close()

			h := governtest.NewHome(t, faulty.URL)
			governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand))
			if _, err := h.Flush(t.Context()); err == nil {
				t.Errorf("the error is %v", err)
			}

			st, err := h.Status()
			if err != nil || st.Rejected != c.rejected || len(st.Unsent) != 1 || !strings.Contains(st.Unsent[0].Problem, c.says) {
				t.Fatalf("%+v, %v; want %d stand-ins, and a record that waits and says %q", st, err, c.rejected, c.says)
			}

			want := "computing!FATE_VIOLATION"
			if c.rejected > 0 {
				want = "suspended"
			}
			if err := h.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }); err != nil {
				t.Fatal(err)
			}

			governtest.Flush(t, h)
			if got := summarize(readLedger(t, n)); got != want {
				t.Errorf("the ledger has %q, want %q", got, want)
			}
		})
	}
}
