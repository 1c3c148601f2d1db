package submit

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// Every field of a receipt must survive the transfer between nodes.
func TestResponse_RoundTripsOutcomes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		outcomes := []Result{{Receipt: *receiptGenerator().Draw(t, "receipt")}, {Reject: &pci.Reject{
			Code:   pci.Code(rapid.Uint16Range(1, 200).Draw(t, "code")),
			Detail: rapid.StringN(0, 100, detailBytesMax).Draw(t, "detail"),
		}}}
		b, err := p2p.Marshal(&submitResponse{Outcomes: toWire(outcomes)})
		if err != nil {
			t.Fatal(err)
		}

		var response submitResponse
		if err := p2p.Unmarshal(b, &response); err != nil {
			t.Fatal(err)
		}

		got, err := fromWire(response.Outcomes)
		if err != nil || !reflect.DeepEqual(got, outcomes) {
			t.Fatalf("%+v became %+v, %v", outcomes, got, err)
		}
	})
}

// receiptGenerator generates receipts with all fields set, including nested ones.
func receiptGenerator() *rapid.Generator[*fsm.Receipt] {
	return rapid.Custom(func(t *rapid.T) *fsm.Receipt {
		r := &fsm.Receipt{}
		fillRandomly(t, "receipt", reflect.ValueOf(r).Elem())
		return r
	})
}

func fillRandomly(t *rapid.T, name string, f reflect.Value) {
	switch f.Kind() {
	case reflect.String:
		f.SetString(rapid.StringN(1, 20, 80).Draw(t, name))
	case reflect.Bool:
		f.SetBool(true)
	case reflect.Int, reflect.Int64:
		f.SetInt(rapid.Int64Min(1).Draw(t, name))
	case reflect.Uint8, reflect.Uint16:
		f.SetUint(uint64(rapid.Uint8Min(1).Draw(t, name)))
	case reflect.Float64:
		f.SetFloat(rapid.Float64Range(0.1, 1).Draw(t, name))
	case reflect.Array:
		for j := range f.Len() {
			f.Index(j).SetUint(uint64(rapid.Byte().Draw(t, name)))
		}
	case reflect.Slice:
		f.Set(reflect.MakeSlice(f.Type(), 1, 1))
		fillRandomly(t, name+"[]", f.Index(0))
	case reflect.Pointer:
		f.Set(reflect.New(f.Type().Elem()))
		fillRandomly(t, name, f.Elem())
	case reflect.Struct:
		for i := range f.NumField() {
			fillRandomly(t, name+"."+f.Type().Field(i).Name, f.Field(i))
		}
	default:
		t.Fatalf("receipts have %s of kind %v that this test does not fill", name, f.Kind())
	}
}

// The largest possible response must fit into a message.
func TestResponse_LargestFitsLimit(t *testing.T) {
	long := func(n int) string { return strings.Repeat("x", n) }
	receipt := fsm.Receipt{
		EnvelopeID: long(36), Reason: long(512), Region: long(63), HasEntry: true, Index: 1 << 60, TimeMillis: 1 << 60,
		Action: long(64), AgentID: long(256), Repeated: true, RuleMessage: long(constitution.MessageBytesMax),
	}
	receipt.Details = outcome.Details{
		Session: long(128), Head: long(64), State: long(16), NTU: &ntu.State{Belief: 0.1, Entropy: 0.1, Potential: 0.1},
		Ruling: &outcome.RuleDecision{
			Rule:    long(constitution.NameBytesMax),
			Verdict: effect.Deny,
			Effect: effect.Effect{
				Does:   "delete",
				What:   "personal",
				Where:  "temporary",
				Whole:  true,
				Lost:   true,
				Labels: effect.Labels(long(effect.LabelsMax * (effect.LabelBytesMax + 1))),
			},
			Approval: outcome.ApprovalSigned,
			Approver: long(256),
		},
		Budget: &outcome.Budget{Tier: budget.Macro, Calls: 1 << 60, Limit: 1 << 60},
		Agent:  &outcome.AgentStatus{Owner: long(256), Reputation: 0.1, Closes: 1 << 60, Until: 1 << 60},
	}

	score := fate.Score{Value: 0.1, Reason: fate.Reason(long(64))}
	scores := fate.Scores{Fidelity: score, Accountability: score, Transparency: score, Ethics: score}
	receipt.Fate = &fate.Decision{Scores: scores, Composite: 0.1, Threshold: 0.1}

	receipt.AuditRules = slices.Repeat([]string{"region/" + long(constitution.NameBytesMax)}, 2*constitution.AuditRulesMax)
	added := receipt.Ruling.Effect
	added.Labels = effect.Labels(long(outcome.AddedLabelBytesMax / effect.Max))
	receipt.Added = slices.Repeat([]effect.Effect{added}, effect.Max+1)
	for name, o := range map[string]Result{
		"receipt": {Receipt: receipt},
		"refusal": {Reject: &pci.Reject{Code: 1, Detail: long(10 * detailBytesMax)}},
	} {
		outcomes := make([]Result, ProofsMax)
		for i := range outcomes {
			outcomes[i] = o
		}
		b, err := p2p.Marshal(&submitResponse{Outcomes: toWire(outcomes)})
		if err != nil || len(b) > submitResponseBytesMax {
			t.Errorf("%s: %d bytes, at most %d: %v", name, len(b), submitResponseBytesMax, err)
		}
	}
}

func TestRequest_LargestFitsLimit(t *testing.T) {
	raw := make([][]byte, ProofsMax)
	for i := range raw {
		raw[i] = make([]byte, BytesMax/ProofsMax)
	}
	b, err := p2p.Marshal(&submitRequest{Proofs: raw, Hops: 1, TimeoutMillis: 1 << 60})
	if err != nil || len(b)+1 > submitRequestBytesMax {
		t.Errorf("%d bytes, at most %d: %v", len(b), submitRequestBytesMax, err)
	}
}

func FuzzClip(f *testing.F) {
	f.Add("")
	f.Add(strings.Repeat("ü", detailBytesMax))
	f.Fuzz(func(t *testing.T, text string) {
		if got := truncateDetail(text); len(got) > detailBytesMax || !utf8.ValidString(got) {
			t.Errorf("%d bytes, valid %v", len(got), utf8.ValidString(got))
		}
	})
}

// Every proof of an accepted request must get an outcome, whatever the peer sends.
func FuzzSubmitRequest(f *testing.F) {
	raw := newProofsOfAgent("agent", 1)[0]
	testhosts.Seed(f, &submitRequest{}, &submitRequest{Proofs: [][]byte{raw, withBadSignature(raw), {}}, Hops: 1, TimeoutMillis: 1000},
		&submitRequest{Proofs: [][]byte{raw}, Hops: 2}, &submitRequest{Proofs: [][]byte{nil}, TimeoutMillis: -1},
		&submitRequest{Proofs: [][]byte{raw, raw}, Hops: 2, Parts: []requestPart{{Proofs: 1}, {Ticket: "x"}, {Proofs: 1}}},
		&submitRequest{Proofs: [][]byte{raw}, Hops: 2, Parts: []requestPart{{Proofs: 2}}})
	access := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
	q := newLeaderQueue(discardingRegion{newSingleVoterRegion()}, Config{Access: access})
	f.Fuzz(func(t *testing.T, b []byte) {
		var request submitRequest
		if p2p.Unmarshal(b, &request) != nil {
			return
		}

		response, err := q.handleRequest(t.Context(), "peer", &request)
		if err != nil {
			t.Fatal(err)
		}

		refused := 0
		for i, result := range response.Parts {
			if result.Failure != nil && request.Parts[i].Ticket == "" {
				refused += int(request.Parts[i].Proofs)
			}
		}
		if response.Failure == nil && len(response.Outcomes)+refused != len(request.Proofs) {
			t.Errorf("%d outcomes for %d proofs", len(response.Outcomes), len(request.Proofs))
		}
	})
}

func FuzzSubmitResponse(f *testing.F) {
	testhosts.Seed(f, &submitResponse{}, &submitResponse{Outcomes: []wireOutcome{{RejectCode: 2, Detail: "bad"}, {Receipt: &fsm.Receipt{Region: "a"}}}},
		&submitResponse{Failure: &wireFailure{Code: failNotLeader, Leader: "12D3KooW"}},
		&submitResponse{Failure: &wireFailure{Code: failOverloaded, RetryAfterMillis: -1}})
	f.Fuzz(func(t *testing.T, b []byte) {
		var response submitResponse
		if p2p.Unmarshal(b, &response) != nil {
			return
		}

		outcomes, err := response.decodeOutcomes(2)
		if (err == nil) != (len(outcomes) == 2) {
			t.Errorf("%d outcomes, %v", len(outcomes), err)
		}

		for _, o := range outcomes {
			if o.Reject != nil && o.Reject.Code == pci.Success {
				t.Errorf("a refusal with the code of success")
			}
		}
	})
}

// If a leader sends an invalid response, the outcome is unknown, because the leader may have committed the proofs.
func TestResponse_MalformedMeansUnknownOutcome(t *testing.T) {
	receipt := wireOutcome{Receipt: &fsm.Receipt{}}
	for name, r := range map[string]*submitResponse{
		"nothing":     {},
		"too few":     {Outcomes: []wireOutcome{receipt}},
		"neither":     {Outcomes: []wireOutcome{receipt, {}}},
		"both":        {Outcomes: []wireOutcome{receipt, {RejectCode: 1, Receipt: &fsm.Receipt{}}}},
		"unknown why": {Failure: &wireFailure{Code: "whatever"}},
	} {
		if _, err := r.decodeOutcomes(2); !errors.Is(err, region.ErrUnknownOutcome) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
