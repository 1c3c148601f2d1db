package callindex

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// sessionScript submits the steps of session "s". Each returns its head.
type sessionScript struct {
	region   *testregion.Region
	agent    *fsmtest.Sender
	onGrowth func()
}

func (s sessionScript) submit(actionName, on string, data object) string {
	defer s.onGrowth()
	data["session"] = "s"
	return s.region.Submit(s.agent.Sign(actionName, data, on))[0].Head
}

func (s sessionScript) step(on, to string, more ...any) string {
	if on == "" {
		on = fmt.Sprintf("%x", s.region.Document().Digest())
		more = append(more, "region", "a")
	}
	return s.submit(action.SessionTransition, on, fsmtest.Transition("s", to, more...))
}

func (s sessionScript) call(on string, more ...any) string { return s.step(on, "computing", more...) }

func TestIndex_AssignsResultsToCalls(t *testing.T) {
	harmful := []any{object{"does": "delete", "what": "files", "where": "home", "whole": true}}
	modelResponse := object{"inference": object{"model": "small", "tier": "edge", "took_ms": 9}}

	for _, c := range []struct {
		name          string
		run           func(s sessionScript)
		want          []string // decision, result, duration and model of each call
		calls, wasted int64
	}{
		{"previous ends the call before", func(s sessionScript) {
			s.call(s.call(s.call(s.call(""), "previous", "done"), "previous", "failed"))
		}, []string{"allowed done 0", "allowed failed 0", "allowed  0", "allowed  0"}, 4, 1},
		{"a denied step reports nothing", func(s sessionScript) {
			head := s.call("")
			s.call(head, "previous", "done", "effects", harmful)
			s.step(head, "terminated")
		}, []string{"allowed  0", "denied  0"}, 1, 0},
		{"a call's meta is its own, and counts once", func(s sessionScript) {
			head := s.call(s.call(""), "previous", "done", "meta", object{"result": "failed", "took_ms": 7})
			s.step(head, "terminated", "previous", "failed")
		}, []string{"allowed done 0", "allowed failed 7"}, 2, 1},
		{"a branch does not end its parent", func(s sessionScript) {
			head := s.call("")
			s.call(s.submit(action.SessionBranch, head, object{"name": "b"}), "previous", "failed")
			s.step(head, "validated")
		}, []string{"allowed done 0", "allowed  0"}, 2, 0},
		{"a merge and a rollback end calls without results", func(s sessionScript) {
			root := s.step("", "active")
			side := s.call(s.submit(action.SessionBranch, root, object{"name": "b"}))
			merged := s.submit(action.SessionMerge, side, object{"heads": []any{side, s.call(root)}})
			s.submit(action.SessionRollback, s.call(merged), object{"ancestor": root, "reason": "retry"})
		}, []string{"allowed  0", "allowed  0", "allowed  0"}, 3, 0},
		{"the closing step has a model's response", func(s sessionScript) {
			s.step(s.call("", "tool", effect.ModelTool, "meta", modelResponse), "terminated", "previous", "failed", "meta", modelResponse)
		}, []string{"allowed failed 9 small"}, 0, 0},
		{"a tool cannot pass for a model", func(s sessionScript) {
			s.call("", "meta", modelResponse)
		}, []string{"allowed  0"}, 1, 0},
		{"meta hides neither a call nor a denial", func(s sessionScript) {
			head := s.call("", "meta", object{"verdict": "denied"})
			s.call(head, "approval", "prompt", "meta", object{"stand_in": true})
			s.step(head, "terminated", "previous", "done")
		}, []string{"allowed done 0", "denied  0"}, 1, 0},
	} {
		// A result takes another path if it is in the same transaction as its call.
		for _, stepwise := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, stepwise=%t", c.name, stepwise), func(t *testing.T) {
				x := indexScript(t, stepwise, c.run)
				if got := listResults(t, x); !slices.Equal(got, c.want) {
					t.Errorf("the calls are %q, want %q", got, c.want)
				}

				trace, err := x.Trace(t.Context(), "s", &entry.Entry{})
				if err != nil || trace.Total.Calls != c.calls || trace.Total.Wasted != c.wasted {
					t.Errorf("the trace is %+v (%v), want %d calls and %d wasted", trace, err, c.calls, c.wasted)
				}

				const afterRegistration = 2
				if opening, err := x.Opening(t.Context(), "s"); opening != afterRegistration {
					t.Errorf("entry %d opened the session (%v), want its first step", opening, err)
				}
			})
		}
	}
}

func indexScript(t *testing.T, stepwise bool, run func(sessionScript)) *Index {
	t.Helper()
	x, err := OpenInMemory(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = x.Close() })

	region := testregion.New(t, fsmtest.New(1, 1, fsmtest.Rules, fsmtest.Lenient), "a")
	read := func() {
		if _, _, err := x.indexNextBatch(t.Context(), &busyLedger{Machine: region.Machine}, -1); err != nil {
			t.Fatal(err)
		}
	}

	s := sessionScript{region, region.Enroll("ada.builder", "ada"), func() {}}
	if stepwise {
		s.onGrowth = read
	}
	run(s)
	read()
	return x
}

func listResults(t *testing.T, x *Index) (calls []string) {
	t.Helper()
	page, err := x.List(t.Context(), wire.CallQuery{After: 1})
	if err != nil {
		t.Fatal(err)
	}

	for _, call := range page.Calls {
		words := []string{string(call.Verdict), call.Result, fmt.Sprint(call.TookMillis)}
		if call.Inference != nil {
			words = append(words, call.Inference.Model)
		}
		calls = append(calls, strings.Join(words, " "))
	}
	return calls
}

func TestAwait_WaitsOnlyForSmallLag(t *testing.T) {
	const has = 500
	for missing, want := range map[int64]time.Duration{
		0:              0,
		1:              awaitTimeout,
		awaitedMax:     awaitTimeout,
		awaitedMax + 1: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			x, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
			if err != nil {
				t.Fatal(err)
			}
			defer x.Close()
			x.publishProgress(x.builds.Load(), x.Generation(), has)

			began := time.Now()
			got, err := x.Await(t.Context(), has+missing)
			took := time.Since(began)
			if err != nil || got != has || took != want {
				t.Errorf("%d missing: %d entries after %v (%v), want %d after %v", missing, got, took, err, has, want)
			}
		})
	}
}
