package sidecar

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// fakeGovernor is a governor that decides by the tool's name, and notes what it has done.
type fakeGovernor struct {
	unread []string // ids of calls

	delays map[string]time.Duration // by event

	mu               sync.Mutex
	events, warnings []string
	inputs, outputs  []string
}

func (r *fakeGovernor) record(list *[]string, text string) {
	<-time.After(r.delays[text])
	r.mu.Lock()
	defer r.mu.Unlock()
	*list = append(*list, text)
}

func (r *fakeGovernor) Before(_ context.Context, c *policy.Call) govern.Decision {
	r.record(&r.events, "begin "+c.Session+c.ID)
	switch c.Tool {
	case "harm":
		return govern.Decision{Verdict: effect.Deny, Rule: "no-harm", Reason: "No."}
	case "pay":
		return govern.Decision{Verdict: effect.Deny, Approval: "k7"}
	}
	return govern.Decision{Verdict: effect.Allow}
}

func (r *fakeGovernor) Bundle(context.Context, *record.Ticket) ([]byte, error) {
	return []byte("{}"), nil
}

func (r *fakeGovernor) After(_ context.Context, c *policy.Call, res govern.Result) error {
	r.record(&r.events, "finish "+c.Session+c.ID)
	r.record(&r.inputs, string(c.Input.AppendCanonical(nil)))
	r.record(&r.outputs, fmt.Sprintf("%v %s", res.Failed, res.Output))
	if res.Unread {
		r.record(&r.unread, c.ID)
	}
	return nil
}

func (r *fakeGovernor) Prompt(_ context.Context, s record.Session, text string) error {
	r.record(&r.events, "prompt "+s.ID+" "+text)
	return nil
}

func (r *fakeGovernor) End(_ context.Context, s record.Session) error {
	r.record(&r.events, "end "+s.ID)
	return nil
}

func (r *fakeGovernor) Warn(format string, args ...any) {
	r.record(&r.warnings, fmt.Sprintf(format, args...))
}

// serveLines serves some lines, and returns the responses.
func (r *fakeGovernor) serveLines(t *testing.T, lines ...string) (responses []response) {
	t.Helper()
	var out bytes.Buffer
	serve(t.Context(), r, strings.NewReader(strings.Join(lines, "\n")), &out)
	for line := range bytes.Lines(out.Bytes()) {
		var a response
		if err := json.Unmarshal(line, &a); err != nil {
			t.Fatalf("the response %.200q: %v", line, err)
		}
		responses = append(responses, a)
	}

	return responses
}

func beginLine(session, call, tool, input string) string {
	return fmt.Sprintf(`{"id":%q,"op":"begin","session":%q,"call":%q,"tool":%q,"input":%s}`,
		session+call, session, call, tool, input)
}

func finishLine(session, call, fields string) string {
	return fmt.Sprintf(`{"op":"finish","session":%q,"call":%q,%s}`, session, call, fields)
}

func endLine(session string) string { return fmt.Sprintf(`{"op":"end","session":%q}`, session) }

// wantDecisions stops the test unless the responses have exactly these decisions, in this order.
func wantDecisions(t *testing.T, responses []response, want ...string) {
	t.Helper()
	var got []string
	for _, resp := range responses {
		got = append(got, resp.Decision)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the decisions are %q, want %q", got, want)
	}
}

func TestServe_DeniesMalformedLines(t *testing.T) {
	const head = `{"id":7,"op":"begin","session":"s","call":"c","tool":"t"`
	for _, c := range []struct{ line, id, reason string }{
		{`hello`, "null", "not a JSON object"},
		{`[` + head + `}]`, "null", "not a JSON object"},
		{head, "7", "invalid JSON"},
		{head + `} {}`, "7", "unexpected data"},
		{head + `,"input":{"a":NaN}}`, "7", "invalid JSON"},
		{head + `,"tool":"other"}`, "7", "duplicate field"},
		{head + `,"Tool":"other"}`, "7", "unknown field"},
		{`{"declard":{},` + head[1:] + `}`, "7", "unknown field"},
		{head + `,"input":{"a":1,"a":2}}`, "7", `"input"`},
		{head + `,"input":"\ud800"}`, "7", `"input"`},
		{head + `,"declared":{"does":"pays","does":"reads"}}`, "7", `"declared"`},
		{head + `,"declared":{"do":"pays"}}`, "7", `"declared"`},
		{head + `,"dir":"here"}`, "7", "absolute"},
		{head + `,"agent":7}`, "7", "must be a string"},
		{head + `,"agent":"` + strings.Repeat("a", textBytesMax) + `"}`, "7", "must be a string"},
		{`{"id":7,"op":"approve"}`, "7", "begin, bundle, finish, end or mask"},
		{`{"id":7,"op":"effects","tool":"Bash","input":"ls"}`, "7", "must be prompt"},
		{`{"id":7,"op":"mask"}`, "7", "requires id and text"},
		{`{"id":7,"op":"mask","text":"` + strings.Repeat("a", maskBytesMax-1) + `"}`, "7", "must be a string"},
		{`{"id":7,"op":"begin","session":"s","tool":"t"}`, "7", "missing"},
		{`{"id":{},"op":"begin"}`, "null", "a number or a string"},
		{head + `,"input":"` + strings.Repeat("a", lineBytesMax) + `"}`, "7", "exceeds the limit"},
	} {
		t.Run(c.reason, func(t *testing.T) {
			var r fakeGovernor
			got := r.serveLines(t, c.line, "", beginLine("s", "next", "t", "{}"))
			wantDecisions(t, got, "deny", "allow")
			check.Equal(t, string(got[0].ID), c.id)
			wantContains(t, got[0].Reason, c.reason)
			if want := []string{"begin snext", "end s"}; !slices.Equal(r.events, want) {
				t.Errorf("%.100s: the governor got %q, want %q", c.line, r.events, want)
			}
		})
	}
}

func TestServe_CheckNeverAllowsCall(t *testing.T) {
	for tool, want := range map[string]string{"look": "ready", "pay": "wait", "harm": "undecided"} {
		t.Run(tool, func(t *testing.T) {
			var r fakeGovernor
			got := r.serveLines(t, beginLine("s", "c", tool, `{},"check":true`), finishLine("s", "c", `"output":1`))
			wantDecisions(t, got, want)
			if slices.Contains(r.events, "finish sc") {
				t.Errorf("the events are %q, want no result", r.events)
			}
		})
	}
}

func TestServe_MasksSecrets(t *testing.T) {
	var r fakeGovernor
	longest := strings.Repeat("a", maskBytesMax-2)
	got := r.serveLines(t, `{"id":1,"op":"mask","text":"Use postgres://ada:hunter2secret@db/shop"}`, `{"id":2,"op":"mask","text":"`+longest+`"}`)
	wantDecisions(t, got, "masked", "masked")
	if strings.Contains(got[0].Text, "hunter2") {
		t.Errorf("the masked text is %q, want no password", got[0].Text)
	}
	if !strings.HasSuffix(got[0].Text, "@db/shop") {
		t.Errorf("the masked text is %q, want the rest of the URL", got[0].Text)
	}
	check.Equal(t, got[1].Text, longest)
	check.Equal(t, r.events, nil)
}

func TestServe_MarksOmittedOutputAsUnread(t *testing.T) {
	var r fakeGovernor
	r.serveLines(t, beginLine("s", "1", "t", "{}"), finishLine("s", "1", `"output":1`),
		beginLine("s", "2", "t", "{}"), finishLine("s", "2", `"unread":true,"output":"too large"`),
		beginLine("s", "3", "t", "{}"), finishLine("s", "3", `"output":NaN`))
	if want := []string{"2", "3"}; !slices.Equal(r.unread, want) {
		t.Errorf("the results of the calls %q are unread, want %q", r.unread, want)
	}
}

func TestServe_PassesValuesUnchanged(t *testing.T) {
	const numbers = `{"a":19.99,"b":123456789012345678901234567890,"c":1e-7}`
	large := `"` + strings.Repeat("x", lineBytesMax-len(beginLine("s", "2", "t", `""`))) + `"`
	var r fakeGovernor
	r.serveLines(t, beginLine("s", "1", "t", numbers), finishLine("s", "1", `"output":`+numbers), beginLine("s", "2", "t", large), finishLine("s", "2", `"output":`+large),
		beginLine("s", "3", "t", "null"), finishLine("s", "3", `"error":"no","output":1`), beginLine("s", "4", "t", "[]"), finishLine("s", "4", `"output":NaN`))
	if want := []string{numbers, large, "{}", "[]"}; !slices.Equal(r.inputs, want) {
		t.Errorf("the inputs are %.80q, want %.80q", r.inputs, want)
	}
	if want := []string{"false " + numbers, "false " + large, `true "no"`, `false "(bizra could not read the output)"`}; !slices.Equal(r.outputs, want) {
		t.Errorf("the outputs are %.80q, want %.80q", r.outputs, want)
	}
}

func TestServe_RecordsResultsOnlyForAllowedCalls(t *testing.T) {
	var r fakeGovernor
	got := r.serveLines(t, beginLine("s", "1", "harm", "{}"), beginLine("s", "2", "pay", "{}"), beginLine("s", "3", "t", "{}"),
		finishLine("s", "1", `"output":1`), finishLine("s", "2", `"output":2`), finishLine("s", "3", `"output":3`), finishLine("s", "3", `"output":4`), finishLine("s", "4", `"output":5`), finishLine("other", "3", `"output":6`))
	slices.SortFunc(got, func(a, b response) int { return strings.Compare(a.Decision, b.Decision) })
	wantDecisions(t, got, "allow", "deny", "wait")
	check.Equal(t, r.outputs, []string{"false 3"})
	if len(r.warnings) != 5 {
		t.Errorf("the warnings are %q, want five", r.warnings)
	}
}

func TestServe_OrdersRequestsWithinSession(t *testing.T) {
	call := func(session, id string) string { return beginLine(session, id, "t", "{}") }
	done := func(session, id string) string { return finishLine(session, id, `"output":0`) }
	for _, c := range []struct {
		name, slow string
		lines      []string
		want       []string // a part of the events, in order
	}{
		{
			"a finish waits for its begin", "begin s1",
			[]string{call("s", "1"), done("s", "1")},
			[]string{"begin s1", "finish s1", "end s"},
		},
		{
			"a begin waits for no other", "begin s1",
			[]string{call("s", "1"), call("s", "2")},
			[]string{"begin s2", "begin s1"},
		},
		{
			"a begin waits for earlier results", "finish s1",
			[]string{call("s", "1"), done("s", "1"), call("s", "2")},
			[]string{"finish s1", "begin s2"},
		},
		{
			"a begin waits for the prompt of its conversation", "prompt chat hi",
			[]string{endLine("s"), `{"op":"prompt","session":"s","conversation":"chat","prompt":"hi"}`, call("s", "1")},
			[]string{"prompt chat hi", "begin s1"},
		},
		{
			"results keep their order", "finish s1",
			[]string{call("s", "1"), call("s", "2"), done("s", "1"), done("s", "2")},
			[]string{"finish s1", "finish s2"},
		},
		{
			"sessions do not wait for each other", "finish s1",
			[]string{call("s", "1"), done("s", "1"), call("t", "1"), done("t", "1"), endLine("t")},
			[]string{"end t", "finish s1"},
		},
		{
			"a repeat waits for the result", "finish s1",
			[]string{call("s", "1"), done("s", "1"), call("s", "1"), done("s", "1")},
			[]string{"begin s1", "finish s1", "begin s1", "finish s1"},
		},
		{
			"an end waits, and is waited for", "begin s1",
			[]string{call("s", "1"), endLine("s"), call("s", "2"), done("s", "2")},
			[]string{"begin s1", "end s", "begin s2", "finish s2", "end s"},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := fakeGovernor{delays: map[string]time.Duration{c.slow: time.Second}}
			r.serveLines(t, c.lines...)
			if got := slices.DeleteFunc(r.events, func(e string) bool { return !slices.Contains(c.want, e) }); !slices.Equal(got, c.want) {
				t.Errorf("%s: the order is %q, want %q", c.name, got, c.want)
			}
		})
	}
}

// startServing serves lines one by one, each when the earlier ones are done. It must run in virtual time.
func startServing(ctx context.Context, r governor, out io.Writer) (send func(string), wait func()) {
	in, to := io.Pipe()
	var served sync.WaitGroup
	served.Go(func() { serve(ctx, r, in, out) })
	send = func(line string) {
		_, _ = io.WriteString(to, line+"\n") // the test sees what is missing
		synctest.Wait()
	}
	return send, func() {
		_ = to.Close()
		served.Wait()
	}
}

func TestServe_LimitsRunningCalls(t *testing.T) {
	inputs := map[int]string{runningMax: "{}"}
	if check.E2EEnabled() {
		large := "{}," + strings.Repeat(" ", lineBytesMax-200) + `"dir":"/"` // blanks are quick to read
		inputs[heldBytesMax/lineBytesMax] = large
	}

	for limit, input := range inputs {
		synctest.Test(t, func(t *testing.T) {
			var out bytes.Buffer
			send, wait := startServing(t.Context(), &fakeGovernor{}, &out)
			for i := range limit + 1 {
				send(beginLine("s", fmt.Sprint(i), "t", input))
			}

			send(finishLine("s", "0", `"output":0`))
			send(beginLine("s", "after a finish", "t", input))
			send(endLine("s"))
			send(beginLine("s", "after the end", "t", input))
			wait()
			check.Equal(t, strings.Count(out.String(), `"allow"`), limit+2)
			wantContains(t, out.String(), fmt.Sprintf(`"s%d","decision":"deny"`, limit))
		})
	}
}

func TestServe_EndsIdleSessionAboveLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r fakeGovernor
		send, wait := startServing(t.Context(), &r, io.Discard)
		send(beginLine("busy", "1", "t", "{}"))
		for i := range sessionsMax {
			send(beginLine(fmt.Sprint(i), "1", "harm", "{}"))
		}
		ended := slices.DeleteFunc(slices.Clone(r.events), func(e string) bool { return !strings.HasPrefix(e, "end") })
		if len(ended) != 1 {
			t.Errorf("with one session above the limit: %q, want one end", ended)
		}
		if slices.Contains(ended, "end busy") {
			t.Error("the busy session was ended, want an idle one")
		}
		wait()
	})
}

func TestServe_AppliesBackpressureIfParentDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r fakeGovernor
		ctx, stop := context.WithCancel(t.Context())
		unread, out := io.Pipe()
		defer unread.Close()

		var served sync.WaitGroup
		served.Go(func() {
			serve(ctx, &r, strings.NewReader(strings.Repeat(beginLine("s", "1", "t", "{}")+"\n", 2*inFlightMax)), out)
		})
		synctest.Wait()
		if len(r.events) != inFlightMax+1 { // one response is being written
			t.Errorf("%d requests were evaluated while nobody read the responses, want %d", len(r.events), inFlightMax+1)
		}

		stop()
		served.Wait()
		if last := r.events[len(r.events)-1]; last != "end s" {
			t.Errorf("after a stop, the last event is %q, want the end of the session", last)
		}
	})
}

func FuzzRequest(f *testing.F) {
	f.Add([]byte(`{"id":1,"op":"begin","session":"s","call":"c","tool":"t","input":{"a":1.5},"dir":"/","declared":{"does":"pays"}}`))
	f.Add([]byte(finishLine("s", "c", `"output":[null]`)))
	f.Add([]byte(`{"id":1,"op":"mask","text":"a"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r := parseRequest(line)
		if _, err := json.Marshal(response{ID: r.id}); err != nil {
			t.Errorf("%q cannot get a response: %v", line, err)
		}
		if r.err != nil {
			return
		}

		// Another parser must read an accepted line in the same way.
		type fields struct{ Op, Session, Call, Tool string }
		var other fields
		check.NoError(t, json.Unmarshal(line, &other))
		check.Equal(t, fields{Op: r.op, Session: r.call.Session, Call: r.call.ID, Tool: r.call.Tool}, other)
	})
}

func TestServe_ReturnsBundleOnlyWhileCallRuns(t *testing.T) {
	const bundle = `{"id":1,"op":"bundle","session":"s","call":"c"}`
	for _, c := range []struct {
		name   string
		before []string
		want   string
	}{
		{"running", []string{beginLine("s", "c", "t", "{}")}, `"decision":"bundle","text":"{}"`},
		{"unknown session", nil, "is not running"},
		{"denied", []string{beginLine("s", "c", "harm", "{}")}, "is not running"},
		{"finished", []string{beginLine("s", "c", "t", "{}"), finishLine("s", "c", `"output":1`)}, "is not running"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out bytes.Buffer
			send, wait := startServing(t.Context(), &fakeGovernor{}, &out)
			for _, line := range append(c.before, bundle) {
				send(line)
			}
			wait()
			if !strings.Contains(out.String(), c.want) {
				t.Errorf("%s: the responses are %s, want %s", c.name, &out, c.want)
			}
		})
	}
}

func TestServe_WarnsAboutMalformedNotifications(t *testing.T) {
	for line, want := range map[string]string{
		`{"op":"end"}`:                  "ignoring an end request: missing field",
		`{"op":"prompt","session":"s"}`: "ignoring a prompt: missing field",
	} {
		t.Run(line, func(t *testing.T) {
			var r fakeGovernor
			got := r.serveLines(t, line)
			wantDecisions(t, got)
			check.Equal(t, r.events, nil)
			if len(r.warnings) != 1 {
				t.Fatalf("the warnings are %q, want one", r.warnings)
			}
			if !strings.HasPrefix(r.warnings[0], want) {
				t.Errorf("the warning is %q, want %q", r.warnings[0], want)
			}
		})
	}
}

// failingGovernor decides as fakeGovernor does, and fails at everything else.
type failingGovernor struct{ fakeGovernor }

var errStore = errors.New("the store is broken")

func (*failingGovernor) Bundle(context.Context, *record.Ticket) ([]byte, error) {
	return nil, errStore
}

func (*failingGovernor) After(context.Context, *policy.Call, govern.Result) error { return errStore }

func (*failingGovernor) Prompt(context.Context, record.Session, string) error { return errStore }

func (*failingGovernor) End(context.Context, record.Session) error { return errStore }

func TestServe_ReportsEachFailureOfGovernor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r failingGovernor
		var out bytes.Buffer
		send, wait := startServing(t.Context(), &r, &out)
		send(`{"op":"prompt","session":"s","prompt":"hi"}`)
		send(beginLine("s", "c", "t", "{}"))
		send(`{"id":1,"op":"bundle","session":"s","call":"c"}`)
		send(finishLine("s", "c", `"output":1`))
		wait()

		reported := out.String() + strings.Join(r.warnings, "\n")
		for _, want := range []string{
			"ignoring a prompt", "no bundle for this call", `result of call "c"`, `end of session "s"`,
		} {
			if !strings.Contains(reported, want+": "+errStore.Error()) {
				t.Errorf("the responses and warnings lack %q with its cause:\n%s", want, reported)
			}
		}
	})
}

func TestServe_DeniesMalformedOptionalFields(t *testing.T) {
	for field, value := range map[string]string{"step": "7", "context": `{"a":1,"a":2}`, "defaults": "7", "rejected": "7"} {
		t.Run(field, func(t *testing.T) {
			var r fakeGovernor
			got := r.serveLines(t, beginLine("s", "c", "t", fmt.Sprintf(`{},%q:%s`, field, value)))
			wantDecisions(t, got, "deny")
			wantContains(t, got[0].Reason, field)
			check.Equal(t, r.events, nil)
		})
	}
}

func TestServe_DeniesBundleUntilCallIsAllowed(t *testing.T) {
	const bundle = `{"id":1,"op":"bundle","session":"s","call":"c"}`
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		slow := &fakeGovernor{delays: map[string]time.Duration{"begin sc": time.Second}}
		send, wait := startServing(t.Context(), slow, &out)

		send(beginLine("s", "c", "t", "{}"))
		send(bundle)

		<-time.After(2 * time.Second)
		send(bundle)
		wait()

		before, after, _ := strings.Cut(out.String(), `"decision":"allow"`)
		wantContains(t, before, "is not running")
		wantContains(t, after, `"decision":"bundle"`)
	})
}
