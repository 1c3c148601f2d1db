package govern_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// queueCalls puts calls of a session into the outbox, and submits nothing. The id of a call is its index.
func queueCalls(t *testing.T, h *Home, session string, commands ...string) {
	t.Helper()
	h.Outbox().Served.Store(true)
	defer h.Outbox().Served.Store(false)
	for n, command := range commands {
		c := callFromEvent(t, bashBefore(session, fmt.Sprint(n), command))
		if h.Before(t.Context(), c).Verdict == effect.Allow {
			check.NoError(t, h.After(t.Context(), c, govern.Result{}))
		}
	}
	check.NoError(t, h.End(t.Context(), record.Session{Agent: callFromEvent(t, stopEvent(session)).Agent, ID: session}))
}

// turnEnvelopes is the number of envelopes for the items of queueTurns.
const turnEnvelopes = 6

// queueTurns puts two turns into the outbox, and returns what the ledger must have of them.
func queueTurns(t *testing.T, h *Home, name string) []string {
	t.Helper()
	queueCalls(t, h, name+"a", "ls", deniedCommand, "make")
	queueCalls(t, h, name+"b", "ls")
	return []string{
		"computing#0=done computing#1!FATE_VIOLATION computing#2=done terminated",
		"computing#0=done terminated",
	}
}

// summarizeSessions returns the story of each session from an entry on, with the ids of calls. It leaves out what a new envelope
// has cured.
func summarizeSessions(t *testing.T, n *nodetest.Node, first int64) (all []string) {
	t.Helper()
	proofs, _ := readLedgerFrom(t, n, first)
	sessions := map[string][]recordedProof{}
	for _, p := range proofs {
		if meta, _ := p.data["meta"].(map[string]any); meta["call"] != nil {
			p.to += fmt.Sprint("#", meta["call"])
		}
		if strings.HasPrefix(p.session, "hook-") && p.code != pci.RejectPolicyMismatch.String() && p.code != pci.RejectStateMismatch.String() {
			sessions[p.session] = append(sessions[p.session], p)
		}
	}

	// A session ID contains a keyed digest, so sorting by ID would give each home another order.
	order := func(session string) string {
		_, turn, _ := strings.Cut(session, ".")
		return fmt.Sprint(sessions[session][0].meta("cli_session"), ".", turn, " ", session)
	}
	byName := func(a, b string) int { return strings.Compare(order(a), order(b)) }

	for _, session := range slices.SortedFunc(maps.Keys(sessions), byName) {
		checkPrevious(t, sessions[session])
		all = append(all, summarize(sessions[session]))
	}
	return all
}

// checkPrevious checks that each accepted step of a session reports the result of the call before it, and no other.
func checkPrevious(t *testing.T, steps []recordedProof) {
	t.Helper()
	var want any
	for _, step := range steps {
		if step.code != "SUCCESS" {
			continue
		}
		if got := step.data["previous"]; got != want && !strings.Contains(step.session, "-ahead-") {
			t.Errorf("in %q, %s reports the previous result %v, want %v", summarize(steps), step.to, got, want)
		}

		want = nil
		if step.data["to"] == outbox.StateComputing {
			want = step.meta("result")
		}
	}
}

func wantSessions(t *testing.T, n *nodetest.Node, first int64, want []string, after string) {
	t.Helper()
	if got := summarizeSessions(t, n, first); !slices.Equal(got, want) {
		t.Errorf("%s: the ledger has\n%q, want\n%q", after, got, want)
	}
}

func problemLine(code pci.Code) string {
	return fmt.Sprintf(`{"type":"about:blank","title":"t","status":500,"detail":"The node says so.","code":%d,"name":%q}`,
		code, code)
}

// failedLine returns an answer that decides nothing, and that the client does not repeat by itself.
func failedLine() []byte {
	return []byte(problemLine(pci.RejectInternalError) + "\n")
}

// batchProxy is a proxy in front of a node that can interfere with batches.
type batchProxy struct {
	url      string
	t        *testing.T
	node     *nodetest.Node
	mu       sync.Mutex
	next     func(lines [][]byte) (answer []byte) // handles the next batch; a nil answer is lost
	requests int
}

func newBatchProxy(t *testing.T, n *nodetest.Node) *batchProxy {
	t.Helper()
	at, err := url.Parse(n.URL)
	check.NoError(t, err)
	m, proxy := &batchProxy{t: t, node: n}, httputil.NewSingleHostReverseProxy(at)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") != wire.MediaNDJSON {
			proxy.ServeHTTP(w, r)
			return
		}

		m.mu.Lock()
		defer m.mu.Unlock()

		handle := m.forward
		m.requests++
		if m.next != nil {
			handle, m.next = m.next, nil
		}

		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", wire.MediaNDJSON)
		_, _ = w.Write(handle(slices.Collect(bytes.Lines(body))))
	}))
	t.Cleanup(s.Close)
	m.url = s.URL
	return m
}

func (m *batchProxy) interceptNext(handle func(lines [][]byte) []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.next = handle
}

func (m *batchProxy) requestCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.requests
}

// forward sends lines to the node, and returns its answer.
func (m *batchProxy) forward(lines [][]byte) (answer []byte) {
	if len(lines) == 0 {
		return nil
	}

	r, err := http.NewRequestWithContext(context.Background(), http.MethodPost, m.node.URL+"/v1/proofs", bytes.NewReader(bytes.Join(lines, nil)))
	if err == nil {
		r.Header.Set("Content-Type", wire.MediaNDJSON)
		var got *http.Response
		if got, err = http.DefaultClient.Do(r); err == nil {
			defer got.Body.Close()
			answer, err = io.ReadAll(got.Body)
		}
	}

	if err != nil {
		m.t.Error(err)
	}
	return answer
}

// pauseNextBatch makes the next batch call do after its first lines.
func (m *batchProxy) pauseNextBatch(first int, do func()) {
	m.interceptNext(func(lines [][]byte) []byte {
		answer := m.forward(lines[:first])
		do()
		return append(answer, m.forward(lines[first:])...)
	})
}

// adoptDocument makes the region adopt a changed document. It may be called from any goroutine.
func adoptDocument(t *testing.T, n *nodetest.Node, change func(*federation.Document)) {
	t.Helper()
	now := fsmtest.New(1, 1)
	now.Document = n.Document
	next := now.Next(change)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()

	proof := now.Operator("a", time.Now().UnixMilli()).Sign(action.FederationAdopt, next.Adopts(), "", func(d *pci.Draft) {
		d.Nonce = next.Document.Digest()
		d.SNRScore = 1
	})
	r, err := c.Adopt(t.Context(), next.Document.Canonical(), proof.Canonical())
	if err == nil {
		err = r.Err()
	}

	n.Document = next.Document
	if err != nil {
		t.Errorf("adopt a document: %v", err)
	}
}

// Many calls of many sessions take one request, and an allowed call one entry.
func TestFlush_BatchesSessionsInOneRequest(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := newHome(t, m.url)
	want := queueTurns(t, h, "s")
	flush(t, h)
	wantSessions(t, n, 0, want, "one batch")
	if proofs := readLedger(t, n); m.requestCount() != 1 || len(proofs) != turnEnvelopes || proofs[2].data["previous"] != "done" {
		t.Errorf("%d requests made %d entries, and the second call reports %v",
			m.requestCount(), len(proofs), proofs[2].data["previous"])
	}

	const roundItemsMax = wire.BatchLinesMax
	queueCalls(t, h, "long", slices.Repeat([]string{"ls"}, roundItemsMax+1)...)
	flush(t, h)
	if m.requestCount() != 3 || len(readLedger(t, n)) != turnEnvelopes+roundItemsMax+2 {
		t.Errorf("more items than fit into a round: %d requests in all, %d entries", m.requestCount(), len(readLedger(t, n)))
	}
}

// At every line of a batch: the node stops and the answer is lost, the rest arrives late, or only that line fails.
func TestFlush_RecordsOnceAfterLostResponse(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := newHome(t, m.url)
	for at := range turnEnvelopes + 1 {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("lost", at))
		var late [][]byte
		m.interceptNext(func(lines [][]byte) []byte {
			late = lines[at:]
			m.forward(lines[:at])
			return nil
		})

		if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
			t.Fatalf("without an answer: %v", err)
		}

		flush(t, reopen(t, h))
		m.requestCount() // orders the write of late
		m.forward(late)
		wantSessions(t, n, seen, want, fmt.Sprint("no answer after line ", at))
	}

	for at := range turnEnvelopes {
		_, seen := readLedgerFrom(t, n, 1<<40)
		queueTurns(t, h, fmt.Sprint("hole", at))
		m.interceptNext(func(lines [][]byte) []byte {
			return slices.Concat(m.forward(lines[:at]), failedLine(), m.forward(lines[at+1:]))
		})
		if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
			t.Fatalf("with a hole at line %d: %v", at, err)
		}

		flush(t, reopen(t, h))
		got := strings.Join(summarizeSessions(t, n, seen), " ") // the steps after a denial can overtake it
		for step, times := range map[string]int{
			"computing#0=done":           2,
			"computing#1!FATE_VIOLATION": 1,
			"computing#2=done":           1,
			"computing":                  4,
			"terminated":                 2,
		} {
			if strings.Count(got, step) != times {
				t.Errorf("a hole at line %d: the ledger has %s, want %q %d times", at, got, step, times)
			}
		}
	}
}

// The region records a line, but the node reports a failure for it. The receipts of the later lines come first.
func TestFlush_RecordsOnceAfterLostReceipt(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := newHome(t, m.url)
	for at := range turnEnvelopes {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("s", at))
		m.interceptNext(func(lines [][]byte) []byte {
			answers := slices.Collect(bytes.Lines(m.forward(lines)))
			answers[at] = failedLine()
			return bytes.Join(answers, nil)
		})

		if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
			t.Fatalf("without a receipt for line %d: %v", at, err)
		}

		flush(t, reopen(t, h))
		wantSessions(t, n, seen, want, fmt.Sprint("no receipt for line ", at))
	}

	for _, r := range logLines(t, h) {
		if want := 1; len(r.Proofs) != want || r.Proofs[0].To != outbox.StateComputing {
			t.Errorf("the log has the proofs %+v for %s, want %d", r.Proofs, r.Command, want)
		}
	}
}

// The submitter predicts by a copy of the rules that differs from the region's.
func TestFlush_RecoversFromMispredictedVerdict(t *testing.T) {
	check.E2E(t)

	for name, c := range map[string]struct {
		rules  func([]effect.Rule) []effect.Rule
		second string
		want   string
	}{
		"an unexpected refusal": {
			func(all []effect.Rule) []effect.Rule {
				return []effect.Rule{{Name: "mute", Decision: effect.Deny, Match: effect.Match{Does: []effect.Verb{effect.Send}}}}
			}, deniedCommand,
			"computing#0=done computing#1!FATE_VIOLATION computing#2=done terminated",
		},
		"an unexpected success": {
			func(all []effect.Rule) []effect.Rule {
				return append(all, effect.Rule{Name: "all", Decision: effect.Deny})
			}, "git push",
			"computing#0=done computing#1=done computing#2=done terminated",
		},
	} {
		n := startRegion(t)
		h := newHome(t, n.URL)
		p, err := h.Refresh(t.Context())
		check.NoError(t, err)
		queueCalls(t, h, "s", "ls", c.second, "ls")
		m := newBatchProxy(t, n)
		h.Config.Nodes, p.Rules = []string{m.url}, c.rules(p.Rules)
		check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), p, false))
		flush(t, h)
		wantSessions(t, n, 0, []string{c.want}, name)
		if m.requestCount() < 2 {
			t.Errorf("%s: the prediction was right", name)
		}
	}
}

// The hook has denied a call that the region's new rules allow. The call has no result, and the next one must still be
// recorded.
func TestFlush_ContinuesAfterRegionAcceptsDeniedCall(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Rules = d.Constitution.Rules[:0] })
	h := newHome(t, n.URL)
	queueCalls(t, h, "s", deniedCommand, "ls")
	flush(t, h)
	wantSessions(t, n, 0, []string{"computing#0 computing#1=done terminated"}, "without rules")
}

func TestFlush_SurvivesNewConstitutionMidChain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := newHome(t, m.url)
	for at := range turnEnvelopes {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("s", at))
		m.pauseNextBatch(at, func() { adoptDocument(t, n, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay-- }) })
		flush(t, h)
		wantSessions(t, n, seen, want, fmt.Sprint("a new constitution before line ", at))

		// A first step that names the old document is refused without an entry.
		if proofs, _ := readLedgerFrom(t, n, seen); len(proofs) < turnEnvelopes+1 || len(proofs) > turnEnvelopes+4 { // the adoption, a denial, and one for each session
			t.Errorf("a new constitution before line %d: the ledger has %s, want at most three refusals",
				at, summarize(proofs))
		}
	}
}

// The region stops accepting an agent's proofs in the middle of a chain, and accepts them again later.
func TestFlush_ResumesAfterQuotaMidChain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 2 })
	h := newHome(t, n.URL)
	queueCalls(t, h, "s", "ls", "ls", "ls", "ls")

	_, err := h.Flush(t.Context())
	if !errors.Is(err, outbox.ErrUndecided) || !strings.Contains(err.Error(), "quota") || len(readLedger(t, n)) < 2 {
		t.Fatalf("%v after %s, want a pause in the middle", err, summarize(readLedger(t, n)))
	}

	adoptDocument(t, n, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 1000 })
	flush(t, reopen(t, h)) // the node has forgotten its refusals
	wantSessions(t, n, 0, []string{"computing#0=done computing#1=done computing#2=done computing#3=done terminated"}, "a quota")
	if left := readPauses(t, h); len(left) != 0 {
		t.Errorf("the pauses %v are left", left)
	}
}

// The service does not wait for the end of a pause if the constitution has changed.
func TestPause_EndsWithNewConstitution(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	queueCalls(t, h, "s", "ls")
	setPause(t, h, store.Pause{
		Agent:   h.AgentID("claude-code"),
		Until:   time.Now().Add(outbox.PauseMax),
		Problem: "the quota is used up",
	})

	adoptDocument(t, n, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 1000 })
	ctx, cancel := context.WithCancel(t.Context())
	var service sync.WaitGroup
	defer service.Wait()
	defer cancel()

	service.Go(func() { _ = h.Drain(ctx, func(error) {}) })
	check.Eventually(t, check.Patience, "the records to be submitted", func() bool { return outboxLen(t, h) == 0 })
}

// The store is deleted during a round. The numbers of items begin again, and the round's results must not count for
// the new ones.
func TestFlush_DetectsStoreDeletedMidRound(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := newHome(t, m.url)
	queueCalls(t, h, "s", "ls")
	m.interceptNext(func(lines [][]byte) []byte {
		if err := os.Remove(h.Path(store.File)); err != nil {
			t.Error(err)
		}
		h.Before(t.Context(), callFromEvent(t, bashBefore("s", "new", deniedCommand)))
		return m.forward(lines)
	})

	if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrReplaced) {
		t.Errorf("%v, want %v", err, outbox.ErrReplaced)
	}

	flush(t, h)
	wantSessions(t, n, 0, []string{"computing#0=done terminated", "computing#new!FATE_VIOLATION"}, "a deleted store")
}

// Somebody deletes the folders of a home that is in use.
func TestFlush_SurvivesDeletedDirectories(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	for _, dir := range []string{
		settings.DirKeys, outbox.DirRejected, store.DirCounters, "memory",
	} {
		check.NoError(t, os.RemoveAll(h.Path(dir)))
	}

	queueCalls(t, h, "s", "make", askedCommand)
	fillOutbox(t, h, 1) // an item that is rejected
	flush(t, h)
	wantSessions(t, n, 0, []string{"computing#0=done computing#1!FATE_VIOLATION terminated"}, "deleted folders")
}

// A chain that spends an approval reaches the region twice. The call runs once.
func TestApproval_IsUsedOnceByResubmittedChain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := newHome(t, m.url)
	w := mustHold(t, h, bashBefore("s", "t1", askedCommand))
	approve(t, n, h, w, true)
	_, seen := readLedgerFrom(t, n, 1<<40)
	m.interceptNext(func(lines [][]byte) []byte {
		m.forward(lines)
		return m.forward(lines)
	})
	if s := runHook(t, h, bashBefore("s", "t2", askedCommand)); s.Stdout != "{}\n" {
		t.Fatalf("after the approval: %+v, want no opinion", s)
	}

	wantSessions(t, n, seen, []string{"computing#t2"}, "before the call runs")
	if s := runHookAs(t, h, agentcli.Claude, bashBefore("s", "t3", askedCommand)); s.Decision() != "deny" || !strings.Contains(s.Reason(), "bizra approve") {
		t.Errorf("a second use: %+v, want that it waits again", s)
	}
}

// A home has lost its store, so a turn gets the name of a session that has ended.
func TestFlush_AvoidsTerminatedSession(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	for _, command := range []string{"ls", "pwd"} {
		queueCalls(t, h, "s", command)
		flush(t, h)
		check.NoError(t, homefile.RemoveDurably(h.Path(store.File)))
	}
	wantSessions(t, n, 0, slices.Repeat([]string{"computing#0=done terminated"}, 2), "two turns with one name")
}
