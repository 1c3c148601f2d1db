package govern_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestFlush_SurvivesTornPolicyFile damages files that are written without sync, as a crash of the machine may.
func TestFlush_SurvivesTornPolicyFile(t *testing.T) {
	check.E2E(t)

	for name, torn := range map[string]string{"empty": "", "zeros": "\x00\x00\x00\x00", "half": `{"version"`} {
		n := startRegion(t)
		h := newHome(t, n.URL)
		runHook(t, h, bashBefore("s1", "t1", "ls"))
		tear := func() { check.NoError(t, writeFile(h, settings.FilePolicy, torn)) }

		tear()
		if s := runHook(t, h, bashAfter("s1", "t1", "ls", successOutput)); s.Stdout != "{}\n" {
			t.Errorf("%s files, a result: %+v", name, s)
		}

		tear()
		if s := runHook(t, h, stopEvent("s1")); s.Stdout != "{}\n" {
			t.Errorf("%s files, the end of a turn: %+v", name, s)
		}

		flush(t, h)
		if got := summarize(readLedger(t, n)); got != "computing=done terminated" {
			t.Errorf("%s files: the ledger has %s", name, got)
		}
	}
}

// TestStandIn_ReplacesRejectedItem submits an item that no region accepts. It must not block the next ones.
func TestStandIn_ReplacesRejectedItem(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	step := store.Step{To: outbox.StateComputing, Data: json.RawMessage(`{"to":"computing","task":"no such task"}`)}
	item := &store.Item{Kind: store.ItemCall, Agent: h.AgentID(agentcli.Claude), Step: step}
	updateStore(t, h, func(tx *store.Tx) { check.NoError(t, h.Outbox().Add(tx, tx.Turn("s1"), item)) })

	runHook(t, h, bashBefore("s2", "t1", deniedCommand))
	flush(t, h)
	st, err := h.Status()
	if err != nil || st.Rejected != 1 || len(st.Unsent) != 0 {
		t.Errorf("%+v, %v; want one rejected record", st, err)
	}
	if got := summarize(readLedger(t, n)); got != "computing!FATE_VIOLATION suspended" {
		t.Errorf("the ledger has %s", got)
	}
}

// TestFlush_SignsStaleEnvelopeAgain checks that an envelope is signed again if the constitution or the session's head has changed.
func TestFlush_SignsStaleEnvelopeAgain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	p, err := h.Refresh(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	p.Hash = strings.Repeat("ab", 32)
	if err := homefile.WriteJSON(h.Path(settings.FilePolicy), p, false); err != nil {
		t.Fatal(err)
	}

	runHook(t, h, bashBefore("s1", "t1", "ls"))
	runHook(t, h, bashAfter("s1", "t1", "ls", successOutput))
	flush(t, h)
	got := summarize(readLedger(t, n))
	if rest := strings.ReplaceAll(got, "computing=done!POLICY_MISMATCH ", ""); rest == got || rest != "computing=done" { // on a busy machine it is refused twice
		t.Errorf("the ledger has %s", got)
	}

	// Another program has changed the session.
	items := readLedger(t, n)
	chain := map[string]wire.Tip{"tip": {State: "active", Head: strings.Repeat("cd", 32)}}
	updateStore(t, h, func(tx *store.Tx) { tx.PutChain(items[len(items)-1].session, homefile.Marshal(chain)) })
	runHook(t, h, bashBefore("s1", "t2", "ls"))
	runHook(t, h, bashAfter("s1", "t2", "ls", successOutput))
	flush(t, h)
	got = summarize(readLedger(t, n)[len(items):])
	if got != "computing=done" || outboxLen(t, h) != 0 {
		t.Errorf("the ledger has %s, %d items wait", got, outboxLen(t, h))
	}
}

// TestRefusal_WithoutReceiptIsReportedAndRetried uses a node that refuses a record before the region decides about it. No record may be
// lost, and the user must learn the reason. Afterward, the region accepts the waiting records.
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

			h := newHome(t, faulty.URL)
			runHook(t, h, bashBefore("s1", "t1", deniedCommand))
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

			flush(t, h)
			if got := summarize(readLedger(t, n)); got != want {
				t.Errorf("the ledger has %q, want %q", got, want)
			}
		})
	}
}

// FuzzHome puts any text into the files and the tables of a home. An error is a good answer, a panic is not.
func FuzzHome(f *testing.F) {
	f.Add(`{"version":4,"kind":"call","number":1,"signed":[{"seq":1,"submission":{}}]}`)
	f.Add(`{"id":"kkkk","record":"kkkk","call":"00","effects":[{"does":"read"}],"at":"x"}`)
	f.Add(`[{"to":"computing","data":{}}]`)
	f.Add("null")
	h := newHome(f)
	h.Outbox().SubmitTimeout = 0
	call := callFromEvent(f, bashBefore("s", "c", "ls"))
	key := h.NewAttempt(f, call).Pending.Key

	f.Fuzz(func(t *testing.T, text string) {
		check.NoError(t, writeFile(h, settings.FilePolicy, text))
		check.NoError(t, homefile.WriteDurably(h.Approvals().PendingPath("kkkk"), []byte(text)))
		tamperWithStore(t, h, "DELETE FROM outbox; DELETE FROM log; DELETE FROM pauses")
		for _, row := range []string{
			"log VALUES (1, ?)", "turns VALUES ('s', ?)", "chains VALUES ('s', ?)", "pauses VALUES ('a', ?)",
			"outbox VALUES (1, 'a.b', 's', ?1, ?1)",
			"pending VALUES ('kkkk', 's', '" + key + "', ?, 'Bash')",
		} {
			tamperWithStore(t, h, "REPLACE INTO "+row, text)
		}

		_, _ = h.Status()
		h.Approvals().PendingCalls()
		_ = h.After(t.Context(), call, govern.Result{})
		h.Before(t.Context(), call)
		_ = h.End(t.Context(), record.Session{ID: "s"})
	})
}

// FuzzEvent judges random events, and creates the records of the valid ones.
func FuzzEvent(f *testing.F) {
	files, err := filepath.Glob("../hook/agentcli/testdata/events/*.json")
	if err != nil || len(files) == 0 {
		f.Fatalf("no recorded events: %v", err)
	}

	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}

	f.Add([]byte(`{"hook_event_name":"PreToolUse","session_id":"s","tool_name":"mcp__x","tool_input":{"n":1e999}}`))
	h := newHome(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		e, err := agentcli.ParseEvent("", text)
		if e == nil {
			t.Fatal("no event")
		}
		if err != nil || e.Kind != agentcli.BeforeTool && e.Kind != agentcli.AfterTool {
			return
		}

		c := hook.CallOf(e)
		att := h.NewAttempt(t, c)
		if line := att.Line.Encode(); len(line) > store.LineBytesMax {
			t.Fatalf("a record of %d bytes", len(line))
		}

		// These panic if they cannot encode a step.
		att.Pending.Data.Step()
		again := func() (*policy.Ruling, *store.LogLine) { return att.Ruling, att.Line }
		_, _ = record.New(h.Home).Finish(t.Context(), c, record.Result{Failed: e.Failed, Output: e.Response}, again)
		tamperWithStore(t, h, "DELETE FROM outbox; DELETE FROM answers")
	})
}

// TestStandIn_ReplacesUnreadableRows puts other rows into the outbox. They must not block the items behind them.
func TestStandIn_ReplacesUnreadableRows(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	garbage := map[string]string{"x": `{"version":3}`, "y": `{"version":99}`, "z": "garbage"}
	for session, item := range garbage {
		tamperWithStore(t, h, "INSERT INTO outbox VALUES (NULL, 'a.b', ?, ?, '{')", session, item)
	}
	runHook(t, h, bashBefore("s1", "t1", deniedCommand))
	flush(t, h)
	if st, err := h.Status(); err != nil || st.Rejected != len(garbage) || len(st.Unsent) != 0 {
		t.Errorf("%+v, %v; want %d rejected files", st, err, len(garbage))
	}

	// Each record has a session of its own, and sessions arrive in any order.
	got := summarize(readLedger(t, n))
	before, after, hasCall := strings.Cut(" "+got, " computing!FATE_VIOLATION")
	if !hasCall || before+after != strings.Repeat(" suspended", len(garbage)) {
		t.Errorf("the ledger has %q, want the denied call and a record for each other row", got)
	}
}

// TestFlush_DeletesOldTemporaryFiles creates the files that a killed process leaves.
func TestFlush_DeletesOldTemporaryFiles(t *testing.T) {
	h := newHome(t)
	old, fresh := h.Path(settings.DirKeys, durable.TemporaryPrefix+"1"), h.Path(settings.DirKeys, durable.TemporaryPrefix+"2")
	for _, path := range []string{old, fresh} {
		if err := os.WriteFile(path, nil, homefile.FileMode); err != nil {
			t.Fatal(err)
		}
	}

	yesterday := time.Now().AddDate(0, 0, -1)
	if err := os.Chtimes(old, yesterday, yesterday); err != nil {
		t.Fatal(err)
	}

	flush(t, h)
	if left, err := filepath.Glob(h.Path(settings.DirKeys, durable.TemporaryPrefix+"*")); err != nil || len(left) != 1 || left[0] != fresh {
		t.Errorf("%v is left, %v; want only the new file", left, err)
	}
}

// TestPolicy_FileWithoutRulesFallsBackToDefault writes a policy that would let every call run.
func TestPolicy_FileWithoutRulesFallsBackToDefault(t *testing.T) {
	h := newHome(t)
	if err := os.WriteFile(h.Path(settings.FilePolicy), []byte(`{"region":"x"}`), homefile.FileMode); err != nil {
		t.Fatal(err)
	}
	if s := runHook(t, h, bashBefore("s1", "t1", deniedCommand)); s.Decision() != "deny" {
		t.Errorf("%+v, want a denial by the built-in rules", s)
	}
}

// TestPolicy_DefaultIsNotWrittenToRegionFile: the region's policy arrives while a hook writes the built-in one. The region's must win.
func TestPolicy_DefaultIsNotWrittenToRegionFile(t *testing.T) {
	h := newHome(t)
	if p, err := h.Policy(); err != nil || p.Region != "" {
		t.Fatalf("the first policy is of region %q, %v", p.Region, err)
	}
	if _, err := os.Stat(h.Path(settings.FilePolicy)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a hook wrote the file of the region's policy: %v", err)
	}
}

// TestLog_KeepsOverlongLine makes a record that is too long for a log line, because of its folder's name.
func TestLog_KeepsOverlongLine(t *testing.T) {
	h := newHome(t)
	h.Store.Log(&store.LogLine{
		ID:      "r",
		At:      "then",
		Command: deniedCommand,
		Dir:     "/" + strings.Repeat("\x01", 20<<10),
		Input:   json.RawMessage(`{}`),
	})

	if all := logLines(t, h); len(all) != 1 || all[0].Command != deniedCommand {
		t.Errorf("the log has %d records, want the long one", len(all))
	}
}
