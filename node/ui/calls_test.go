package ui_test

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCallsPage_Filters(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	start := s.get("/calls", http.StatusOK)
	all, _ := rowsOf(start)
	if len(all) != 100 {
		t.Fatalf("the log has %d calls, want a page of 100", len(all))
	}
	if !strings.Contains(start, `<a href="/calls?effect=production&amp;since=7d">`) {
		t.Error("it takes more than a click to see who touched production")
	}

	for _, c := range []struct{ query, class, command string }{
		{"verdict=denied&since=7d", "is-denied", "bizra log --since 7d --verdict denied -n 100"},
		{"verdict=held", "is-held", "bizra log --verdict held -n 100"},
		{"text=terraform+destr*", "is-denied", "bizra log --text &#39;terraform destr*&#39; -n 100"},
		{"text=verdict:denied+curl", "is-denied", "bizra log --verdict denied --text curl -n 100"},
		{
			"effect=delete+production&verdict=denied", "is-denied",
			"bizra log --verdict denied --effect &#39;delete production&#39; -n 100",
		},
	} {
		text := s.get("/calls?"+c.query, http.StatusOK)
		ids, classes := rowsOf(text)
		if len(ids) == 0 || len(ids) == len(all) {
			t.Errorf("%s selects %d calls of %d", c.query, len(ids), len(all))
		}

		for i, class := range classes {
			if class != c.class {
				t.Errorf("%s: call %s is %q, want %q", c.query, ids[i], class, c.class)
			}
		}

		if !strings.Contains(text, ">"+c.command+"<") {
			t.Errorf("%s: the page does not show the command %s", c.query, c.command)
		}
	}

	for query, want := range map[string]string{
		"effect=production&since=7d":                          `made [0-9]+ matching calls in the past 7 days: <a href="/calls\?agent=ada-workstation.opencode&amp;effect=production&amp;since=7d">ada-workstation.opencode [0-9]+</a>`,
		"effect=production&agent=ada-workstation.copilot-cli": `<h1>One agent made [0-9]+ matching calls?: <a [^>]*>ada-workstation.copilot-cli</a>.</h1>`,
		"text=nothing-like-this":                              `<h1>No agent has made a matching call.</h1>`,
	} {
		if text := s.get("/calls?"+query, http.StatusOK); !regexp.MustCompile(want).MatchString(text) {
			t.Errorf("%s does not say %s:\n%.2000s", query, want, text)
		}
	}

	for _, query := range []string{"verdict=maybe", "since=soon", "before=x"} {
		s.get("/calls?"+query, http.StatusBadRequest)
	}
}

// TestCallsPage_Paginates goes through all pages of the log.
func TestCallsPage_Paginates(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	seen := map[string]bool{}
	for path := "/calls?since=7d"; path != ""; {
		text := s.get(path, http.StatusOK)
		ids, _ := rowsOf(text)
		for _, id := range ids {
			if seen[id] {
				t.Fatalf("call %s is on two pages", id)
			}
			seen[id] = true
		}

		path = ""
		if m := regexp.MustCompile(`href="([^"]*)">Older<`).FindStringSubmatch(text); m != nil {
			path = strings.ReplaceAll(m[1], "&amp;", "&")
		}
	}

	agents, err := sampleIndex.Agents(t.Context(), wire.CallQuery{Since: time.Now().AddDate(0, 0, -7)})
	if err != nil {
		t.Fatal(err)
	}

	want := 0
	for _, a := range agents.Agents {
		want += int(a.Calls)
	}

	if len(seen) != want || want < 200 {
		t.Errorf("the pages have %d calls, the index %d", len(seen), want)
	}
}

func TestCallsPage_ShowsCallDetails(t *testing.T) {
	check.E2E(t)

	s := newSampleSite(t)
	ids, _ := rowsOf(s.get("/calls?text=terraform+destroy", http.StatusOK))
	text := s.get("/calls/"+ids[0]+"?verdict=denied", http.StatusOK)
	for _, want := range []string{
		"Deletes production data. Ask the user", "<mark>destroy</mark>",
		`href="/governance#rule-production-data"`, "Session context",
		`href="/calls?verdict=denied" data-close`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the call does not have %q:\n%s", want, text)
		}
	}

	steps := regexp.MustCompile(`<li><a href="/calls/(r[0-9]+)`).FindAllStringSubmatch(text, -1)
	if len(steps) == 0 {
		t.Fatal("no other call of the session is shown")
	}

	s.get("/calls/"+steps[0][1], http.StatusOK)
	s.get("/calls/nothing", http.StatusNotFound)
	s.get("/nothing", http.StatusNotFound)
}

// TestCallsPage_StreamsNewCalls checks that an open page receives a new call.
func TestCallsPage_StreamsNewCalls(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/calls", nil)
	if err != nil {
		t.Fatal(err)
	}

	r.Header.Set("Accept", wire.MediaEvents)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()

	err = s.index.Write(t.Context(), func(w *callindex.Writer) error {
		return w.Add(time.Now(), &callindex.Row{
			Record: "new1",
			Row: calls.Row{Call: wire.Call{
				AgentID: "a",
				Command: "make it so",
				Verdict: outcome.Allowed,
				Effects: []effect.Effect{},
			}},
		})
	})
	if err != nil {
		t.Fatal(err)
	}

	var got strings.Builder
	buffer := make([]byte, 4096)
	for !strings.Contains(got.String(), "make it so") {
		n, err := res.Body.Read(buffer)
		if err != nil {
			t.Fatalf("the stream ended (%v) after %s", err, got.String())
		}
		got.Write(buffer[:n])
	}
}

func TestCallsPage_HeadlineIgnoresModelCalls(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	if err := s.index.Write(t.Context(), func(w *callindex.Writer) (err error) {
		for _, label := range []string{"model-edge", "model-edge", "production"} {
			call := wire.Call{
				AgentID: "ada",
				Verdict: outcome.Allowed,
				Effects: []effect.Effect{{Does: "send", What: "files", Where: "local", Labels: effect.Labels(label)}},
			}
			err = errors.Join(err, w.Add(time.Now(), &callindex.Row{Row: calls.Row{Call: call}}))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}

	expectWords(t, s.get("/calls?since=yesterday", http.StatusOK), "1 involved production")
}

func TestCallsPage_TruncatesArgumentsInList(t *testing.T) {
	check.E2E(t)

	s := newRulesRig(t)
	long := s.submitCall("write", map[string]any{"input": strings.Repeat("word ", 1000)})
	if strings.Contains(s.get("/ledger", http.StatusOK), "Helps a customer.") {
		t.Error("the list shows the description of a call")
	}

	text := s.get("/calls/"+long, http.StatusOK)
	expectWords(t, text, "Helps a customer.", strings.Repeat("word ", 999))
	if strings.Contains(s.get("/calls", http.StatusOK), strings.Repeat("word ", 201)) {
		t.Error("the call's row has more than 1,000 bytes of its arguments")
	}
}

func TestCallsPage_HasBarsAndMenusForManyAgents(t *testing.T) {
	check.E2E(t)

	const agents, hours = 300, 72
	s := newSite(t, nil)
	check.NoError(t, s.index.Write(t.Context(), func(w *callindex.Writer) (err error) {
		for i := range agents * hours {
			at := time.Now().Add(time.Duration(i/agents-hours) * 2 * time.Hour)
			call := wire.Call{AgentID: fmt.Sprint("support-", i%agents), Tool: "refund", Verdict: outcome.Allowed}
			call.At = outcome.Time(at.UnixMilli()).String()
			call.ID = fmt.Sprint("c", i)
			err = errors.Join(err, w.Add(at, &callindex.Row{Row: calls.Row{Call: call}}))
		}
		return err
	}))

	text := s.get("/calls?since=7d", http.StatusOK)
	for _, want := range []string{"21,600 matching calls", `aria-label="Calls per `, "/calls?agent=support-0&amp;since=7d"} {
		if !strings.Contains(text, want) {
			t.Errorf("the page lacks %s:\n%.3000s", want, text)
		}
	}
}
