package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// batchRegion is a real state machine.
type batchRegion struct {
	*testregion.Region
	requests          []int
	staleContextFirst bool   // the first context that it returns is out of date
	undecidedLine     int    // line of the first request that it does not decide, from 1
	outcomes          string // that the batch has reported
}

func (r *batchRegion) Context(context.Context) (client.Context, error) {
	known := client.Context{
		Region:     "a",
		PolicyHash: r.Document().Constitution.PolicyHash(),
		Document:   fmt.Sprintf("%x", r.Document().Digest()),
	}
	if r.staleContextFirst {
		known.PolicyHash = "old"
		known.Document = strings.Repeat("0", 64)
		r.staleContextFirst = false
	}
	return known, nil
}

func (r *batchRegion) Tip(_ context.Context, id string) (wire.Tip, error) {
	s, err := r.View().Session(id)
	if errors.Is(err, fsm.ErrNotFound) {
		return wire.Tip{}, wire.ErrNotFound
	}
	return wire.Tip{Head: s.Last.Hash.String(), State: s.Last.State.String(), Index: s.Last.Index}, err
}

func (r *batchRegion) SubmitAll(_ context.Context, lines [][]byte) (results []wire.ProofResult, _ error) {
	r.requests, r.Now = append(r.requests, len(lines)), time.Now().UnixMilli()
	for i, line := range lines {
		if i+1 == r.undecidedLine && len(r.requests) == 1 {
			results = append(results, wire.ProofResult{Problem: &wire.Problem{Status: 503}})
			continue
		}
		results = append(results, wire.ProofResult{
			Receipt: r.Apply(fsm.EncodeProofs(r.Now, [][]byte{line})).Receipts[0].Public(0),
		})
	}

	return results, nil
}

func newBatch(t *testing.T) (*client.Batch, *batchRegion) {
	t.Helper()
	r := &batchRegion{Region: testregion.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration), "a")}
	return &client.Batch{
		Region: r,
		Sender: client.Sender{Key: fsmtest.Key("alice"), Attachments: client.AttachmentsPlain},
		Report: func(o client.BatchResult) error {
			switch {
			case o.Receipt == nil:
				r.outcomes += "?"
			case o.Receipt.Accepted():
				r.outcomes += "+"
			default:
				r.outcomes += "-"
			}
			return nil
		},
	}, r
}

func openLine(session string) string {
	return fmt.Sprintf(`{"action":"session.open","data":{"session":%q}}`, session)
}

func stepLine(session, to string) string {
	if to == "computing" {
		return fmt.Sprintf(`{"session":%q,"tool":"look","input":"a"}`, session)
	}
	return fmt.Sprintf(`{"action":"session.transition","data":{"session":%q,"to":%q}}`, session, to)
}

func noProgress(int, int64) {}

func TestBatch_GroupsStepsIntoRequests(t *testing.T) {
	var many []string
	for i := range 2*wire.BatchLinesMax + 1 {
		many = append(many, openLine(fmt.Sprint("s", i)))
	}

	work := []string{openLine("a"), stepLine("a", "active"), stepLine("a", "computing"), stepLine("a", "validated")}
	named := `{"action":"session.open","state_hash":"","data":{"session":"b"}}`
	for name, c := range map[string]struct {
		lines    []string
		region   batchRegion
		requests []int
		outcomes string
		says     string
	}{
		"the steps of a session go together": {lines: work, requests: []int{4}, outcomes: "++++"},
		"a first call opens its session": {
			lines:    []string{stepLine("a", "computing"), stepLine("a", "computing"), stepLine("a", "terminated")},
			requests: []int{3},
			outcomes: "+++",
		},
		"a denied first call leaves that to the next": {
			lines:    []string{`{"session":"a","tool":"look","previous":"done"}`, stepLine("a", "computing")},
			requests: []int{2, 1},
			outcomes: "-+",
		},
		"two sessions in step": {
			lines:    []string{openLine("a"), openLine("b"), stepLine("a", "active"), stepLine("b", "active")},
			requests: []int{4},
			outcomes: "++++",
		},
		"full requests": {
			lines:    many,
			requests: []int{wire.BatchLinesMax, wire.BatchLinesMax, 1},
			outcomes: strings.Repeat("+", len(many)),
		},
		"steps after a refusal are signed again": {
			lines: []string{
				openLine("a"), stepLine("a", "validated"), stepLine("a", "active"), openLine("b"), stepLine("a", "computing"),
			},
			requests: []int{5, 1, 1}, outcomes: "+-+++",
		},
		"a session that exists is continued": {
			lines:    []string{openLine("a"), openLine("a"), stepLine("a", "active")},
			requests: []int{3, 1},
			outcomes: "+-+",
		},
		"other proofs keep their place": {
			lines:    []string{openLine("a"), named, stepLine("b", "active")},
			requests: []int{1, 1, 1},
			outcomes: "+++",
		},
		"a new policy": {
			lines:    work,
			region:   batchRegion{staleContextFirst: true},
			requests: []int{4, 4},
			outcomes: "++++",
		},
		"a new policy before the call that opens a session": {
			lines:    []string{stepLine("a", "computing")},
			region:   batchRegion{staleContextFirst: true},
			requests: []int{1, 1},
			outcomes: "+",
		},
		"steps after a hole are undecided": {
			lines:    work,
			region:   batchRegion{undecidedLine: 2},
			requests: []int{4},
			outcomes: "+???",
		},
		"an unknown session": {
			lines:    []string{openLine("a"), stepLine("b", "active"), openLine("c")},
			requests: []int{1},
			outcomes: "+",
			says:     "input item 2: not found",
		},
		"no proof": {
			lines:    []string{openLine("a"), "{}", openLine("c")},
			requests: []int{1},
			outcomes: "+",
			says:     "input item 2: expected a tool call",
		},
		"an item that is too long": {
			lines:    []string{openLine("a"), openLine(strings.Repeat("s", 2<<20))},
			requests: []int{1},
			outcomes: "+",
			says:     "exceeds the limit of 1048576 bytes",
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := newBatch(t)
			r.staleContextFirst, r.undecidedLine = c.region.staleContextFirst, c.region.undecidedLine
			err := b.Read(t.Context(), strings.NewReader(strings.Join(c.lines, "\n")), noProgress)
			if c.says == "" {
				check.NoError(t, err)
			} else {
				checkErrorContains(t, err, c.says)
			}
			if !slices.Equal(r.requests, c.requests) {
				t.Errorf("the requests have %v proofs, want %v", r.requests, c.requests)
			}
			check.Equal(t, r.outcomes, c.outcomes)
		})
	}
}

// TestBatch_SubmitsSlowInputImmediately: a program that writes to a pipe gets each result before it writes the next
// step.
func TestBatch_SubmitsSlowInputImmediately(t *testing.T) {
	b, r := newBatch(t)
	in := io.MultiReader(strings.NewReader(openLine("a")), strings.NewReader(stepLine("a", "active")))
	check.NoError(t, b.Read(t.Context(), in, noProgress))
	check.Equal(t, r.requests, []int{1, 1})
	check.Equal(t, r.outcomes, "++")
}

func TestBatch_KeepsResultsWithTheirCalls(t *testing.T) {
	const (
		call    = `"tool":"look"`
		denied  = `"tool":"look","effects":[{"does":"send","what":"money","where":"remote"}]`
		invalid = `"tool":"look","nonsense":1`
		end     = `"to":"terminated"`
		done    = `,"previous":"done"`
		failed  = `,"previous":"failed"`
	)
	for name, c := range map[string]struct {
		steps []string
		want  string // previous and tier of each accepted step
	}{
		"one denial":        {[]string{call, denied + failed, end + done}, "[][failed]"},
		"two denials":       {[]string{call, denied + failed, denied + done, call + done, end + done}, "[][failed][done]"},
		"no result":         {[]string{call, denied, end + done}, "[][]"},
		"a result by to":    {[]string{call, denied, `"to":"validated"`, end}, "[][]"},
		"a tier":            {[]string{denied + `,"tier":"nano"`, call + done}, "[nano]"},
		"an invalid tier":   {[]string{call + `,"tier":"huge"`, call}, "[]"},
		"an invalid step":   {[]string{denied, call, invalid + failed, end + done}, "[][failed]"},
		"no call is denied": {[]string{call, end + `,"nonsense":1`, end + done}, "[][done]"},
	} {
		for _, slowly := range []bool{false, true} {
			got := ""
			b, _ := newBatch(t)
			b.Report = func(result client.BatchResult) error {
				if result.Err() == nil {
					env, _ := pci.Inspect(result.Submission)
					got += "[" + env.Payload.Data.At("previous").String() + env.Payload.Data.At("tier").String() + "]"
				}
				return nil
			}

			var in io.Reader = strings.NewReader(`{"session":"a",` + strings.Join(c.steps, `}{"session":"a",`) + "}")
			if slowly {
				in = iotest.OneByteReader(in)
			}
			if err := b.Read(t.Context(), in, noProgress); err != nil {
				t.Errorf("%s, slowly %v: %v", name, slowly, err)
			}
			if got != c.want {
				t.Errorf("%s, slowly %v: recorded %s, want %s", name, slowly, got, c.want)
			}
		}
	}
}

func TestBatch_DenialsTakeLinearWork(t *testing.T) {
	b, r := newBatch(t)
	derived := 0
	b.Sender.Effects = func(string, pci.Value, map[string][]string, effect.Declarations) ([]effect.Effect, error) {
		derived++
		return []effect.Effect{{Does: "send", What: "money", Where: "remote"}}, nil
	}

	lines := strings.Repeat(`{"session":"a","tool":"look"}`, 4)
	err := b.Read(t.Context(), strings.NewReader(lines), noProgress)
	check.NoError(t, err)
	check.Equal(t, derived, 4)
	check.Equal(t, r.requests, []int{4, 1, 1, 1})
	check.Equal(t, r.outcomes, "----")
}
