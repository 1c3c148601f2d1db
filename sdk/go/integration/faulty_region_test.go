package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// faultyRegion is a real state machine behind a bad network, in virtual time. Its one agent has the session s.
type faultyRegion struct {
	*testregion.Region
	t      *testing.T
	client *client.Client
	sender client.Sender

	random      *rand.Rand // nil: the network has no faults
	beforeLine  func()     // is called before each line
	lose        func() (request, response bool)
	seen        []string       // lines that the network may deliver again
	entries     map[string]int // by the tool of the step; without those that an old policy caused
	accepted    []string       // tools and reported results, in order
	requests    []int
	rateLimited int // proofs that were refused for now
}

func withFaultyRegion(t *testing.T, run func(*faultyRegion), change ...func(*federation.Document)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(time.UnixMilli(testregion.GenesisMillis)))
		w := &faultyRegion{
			Region:  testregion.New(t, fsmtest.New(1, 1, append(change, fsmtest.OpenRegistration, fsmtest.Rules)...), "a"),
			t:       t,
			entries: map[string]int{},
			sender:  client.Sender{Key: fsmtest.Key("alice"), AgentID: "alice", Attachments: client.AttachmentsPlain},
		}
		w.connect(client.Config{RetriesMax: -1})
		run(w)
	})
}

func (w *faultyRegion) chance(oneIn int) bool { return w.random != nil && w.random.IntN(oneIn) == 0 }

func (w *faultyRegion) connect(cfg client.Config) {
	cfg.URLs = []string{"http://one"}
	cfg.HTTPClient = &http.Client{Transport: w}
	w.client = must(client.New(cfg))
}

var errRefused = errors.New("connection refused")

func newResponse(status int, media, body string) *http.Response {
	header := http.Header{"Content-Type": {media}}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(body))}
}

func (w *faultyRegion) RoundTrip(r *http.Request) (*http.Response, error) {
	reply := func(v any) (*http.Response, error) {
		text, err := json.Marshal(v)
		return newResponse(200, wire.MediaJSON, string(text)), err
	}
	switch {
	case w.chance(10):
		return nil, errRefused
	case r.URL.Path == "/v1/policy":
		d := w.Document()
		return reply(client.Policy{
			Region:         "a",
			PolicyHash:     d.Constitution.PolicyHash(),
			DocumentDigest: fmt.Sprintf("%x", d.Digest()),
			Constitution:   d.Constitution.Canonical(),
		})
	case strings.HasPrefix(r.URL.Path, "/v1/sessions/"):
		s, err := w.View().Session(path.Base(r.URL.Path))
		if err != nil {
			return newResponse(404, wire.MediaProblem, `{"status":404}`), nil //nolint:nilerr // the node responds
		}

		last := wire.Tip{Head: s.Last.Hash.String(), State: s.Last.State.String(), Index: s.Last.Index}
		shown := wire.Session{Last: last, Budget: s.Budget}
		if len(s.Tips) > 0 {
			shown.Tips = []wire.Tip{last}
		}
		return reply(shown)
	}

	lines := strings.Split(strings.TrimSpace(string(must(io.ReadAll(r.Body)))), "\n")
	w.requests, w.seen = append(w.requests, len(lines)), append(w.seen, lines...)
	var out strings.Builder
	for _, line := range lines {
		if w.beforeLine != nil {
			w.beforeLine()
		}
		if w.chance(4) {
			w.apply(w.seen[len(w.seen)-1-w.random.IntN(min(len(w.seen), 2*len(lines)))]) // a copy comes early or late
		}
		if w.chance(60) {
			<-time.After(121 * time.Second)
		}

		noRequest, noResponse := w.chance(16), w.chance(16)
		if w.lose != nil {
			noRequest, noResponse = w.lose()
		}

		result := wire.ProofResult{Problem: &wire.Problem{Status: 503}}
		if !noRequest {
			if receipt := w.apply(line); !noResponse {
				result = wire.ProofResult{Receipt: receipt}
			}
		}

		fmt.Fprintf(&out, "%s\n", must(json.Marshal(result)))
	}

	if w.chance(8) {
		return nil, errRefused
	}
	return newResponse(200, wire.MediaNDJSON, out.String()), nil
}

func (w *faultyRegion) apply(line string) *outcome.Receipt {
	env := must(pci.Decode([]byte(line)))
	w.Now = time.Now().UnixMilli()
	r := w.Submit(env)[0]
	if previous := env.Payload.Data.At("previous").String(); r.Accepted() && !r.Repeated && previous != "" {
		w.accepted = append(w.accepted, previous)
	}

	name := env.Payload.Data.At("tool")
	if r.HasEntry && !r.Repeated && r.Code != pci.RejectPolicyMismatch && name.String() != "" {
		w.entries[name.String()]++
		if r.Accepted() {
			w.accepted = append(w.accepted, name.String())
		}
	}

	if r.Code == pci.RejectRateLimited {
		w.rateLimited++
	}
	return r.Public(0)
}

// adopt activates the next document.
func (w *faultyRegion) adopt(change func(*federation.Document)) {
	next, now := w.Fed.Next(change), time.Now().UnixMilli()
	proof := w.Fed.Operator("a", now).Sign("federation.adopt", next.Adopts(), "")
	if r := w.Apply(fsm.EncodeAdopt(now, proof.Canonical(), next.Document.Canonical())).Receipts[0]; !r.Accepted() {
		w.t.Fatalf("adopt a document: %v, %s", r.Code, r.Reason)
	}
	w.Fed = next
}

// runBeforeLine calls f before a line that the region is about to get, counted from 0.
func (w *faultyRegion) runBeforeLine(line int, f func()) {
	w.beforeLine = func() {
		line--
		if line == -1 {
			f()
		}
	}
}

// numberedAction returns an action that has its number as its name. The rules deny it if it is harmful.
func numberedAction(n int, harmful bool) client.Action {
	a := client.Action{Tool: fmt.Sprint("call_", n), Input: n, Description: "A call of a test."}
	if harmful {
		a.Effects = []effect.Effect{{Does: "delete", What: "files", Where: "home", Whole: true}}
	}
	return a
}

func everyFifth(n int) bool { return n%5 == 2 }

func never(int) bool { return false }

// checkLedger says how the ledger differs from calls that are each recorded once, in order, with a result for each
// allowed one. The last result may still be on its way.
func (w *faultyRegion) checkLedger(calls int, harmful func(int) bool) error {
	var want []string
	for n := range calls {
		name := numberedAction(n, false).Tool
		if w.entries[name] != 1 {
			return fmt.Errorf("%s has %d entries", name, w.entries[name])
		}
		if !harmful(n) {
			want = append(want, name, "done")
		}
	}

	if !slices.Equal(w.accepted, want) && !slices.Equal(w.accepted, want[:len(want)-1]) {
		return fmt.Errorf("the session has the steps %v, want %v", w.accepted, want)
	}
	return nil
}

// retry calls f until it succeeds, with a pause after each error.
func (w *faultyRegion) retry(f func(context.Context) error) {
	w.t.Helper()
	var err error
	for range 500 {
		if err = f(w.t.Context()); err == nil {
			return
		}
		<-time.After(7 * time.Second)
	}
	w.t.Fatalf("no success after 500 attempts: %v", err)
}
