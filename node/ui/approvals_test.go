package ui_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// correctPassphrase is the correct passphrase for [fakeApprovals].
const correctPassphrase = "correct horse"

// fakeApprovals keeps waiting calls in memory.
type fakeApprovals struct {
	mu    sync.Mutex
	calls []operate.PendingCall
}

// newPendingCall returns a call of this machine that has asked at some time.
func newPendingCall(id, agent string, asked time.Time, effects ...effect.Effect) operate.PendingCall {
	return operate.PendingCall{ID: id, Local: true, Request: wire.Request{
		Call:    id,
		State:   outcome.RequestPending,
		AgentID: agent,
		Tool:    "Bash",
		Effects: effects,
		Asked:   outcome.Time(asked.UnixMilli()),
		Until:   outcome.Time(asked.Add(24 * time.Hour).UnixMilli()),
	}}
}

// newApprovals returns two waiting calls.
func newApprovals(now time.Time) *fakeApprovals {
	update := newPendingCall("m3xk", "copilot-cli", now.Add(-18*time.Hour),
		effect.Effect{Does: "write", What: "data", Where: "remote", Labels: "production"})
	update.Dir = "~/shop/orders-db"
	update.Rules = []string{"production-change"}
	update.Message = "Changes production data. Requires approval."
	update.Input = []operate.Argument{
		{
			Name: "command",
			Text: "psql -h orders-db.prod orders <<'END'\nupdate carts set state = 'old'\nwhere updated_at < now() - interval '90 days'\nEND",
		},
		{Name: "timeout", Text: "60000"},
	}

	reset := newPendingCall("k7f2", "claude-code", now.Add(-8*time.Minute),
		effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true},
		effect.Effect{Does: "read", What: "code", Where: "remote"})
	reset.Dir = "~/shop/checkout"
	reset.Rules = []string{"uncommitted-work"}
	reset.Message = "Discards uncommitted work. Commit or stash it first."
	reset.Input = []operate.Argument{
		{Name: "command", Text: "git fetch && git reset --hard origin/main"},
		{Name: "description", Text: "Start again from a clean copy of main."},
	}

	return &fakeApprovals{calls: []operate.PendingCall{update, reset}}
}

// Pending implements [ui.Approvals].
func (a *fakeApprovals) Pending(_ context.Context, id string, countMax int) (operate.PendingCalls, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	calls := slices.DeleteFunc(slices.Clone(a.calls), func(c operate.PendingCall) bool { return id != "" && c.ID != id })
	return operate.PendingCalls{Calls: calls[:min(len(calls), countMax)], More: len(calls) > countMax}, nil
}

// Decide implements [ui.Approvals].
func (a *fakeApprovals) Decide(_ context.Context, call *operate.PendingCall, d operate.Decision, ask operate.Passphrase) error {
	if passphrase, err := ask(); string(passphrase) != correctPassphrase {
		return cmp.Or(err, keyfile.ErrPassphrase)
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	i := slices.IndexFunc(a.calls, func(c operate.PendingCall) bool { return c.Call == call.Call })
	a.calls[i].State = outcome.RequestApproved
	a.calls[i].Once = d.Choice == operate.ApproveOnce
	if d.Choice == operate.DenyCall {
		a.calls = slices.Delete(a.calls, i, i+1)
	}
	return nil
}

// The person has read one call. Another one has its ID when the person follows a link, or sends the form.
func TestApprovalsPage_RejectsDecisionOnChangedCall(t *testing.T) {
	check.E2E(t)

	swapped := newApprovals(time.Now())
	seen := swapped.calls[1].Digest()
	swapped.calls[1].Entry++
	s := newSite(t, func(c *ui.Config) { c.Approvals = swapped })

	for _, step := range []string{"once", "for", "deny"} {
		text := s.get("/approvals/k7f2?step="+step+"&digest="+seen, http.StatusOK)
		if !strings.Contains(text, "changed after the page loaded") || strings.Contains(text, `name="step"`) {
			t.Errorf("the link for %s leads to a form for another call:\n%s", step, text)
		}
		if text, _ := s.decide("k7f2", step, correctPassphrase, nil); !strings.Contains(text, "changed after the page loaded") {
			t.Errorf("the form for %s decided about another call:\n%s", step, text)
		}
	}
}

func TestApprovalsPage_ShowsRepeatNoticeAboveSenderText(t *testing.T) {
	check.E2E(t)

	waiting := newApprovals(time.Now())
	waiting.calls[0].Context = []operate.Argument{{Name: "REPEAT", Text: "An earlier attempt may have run."}}
	waiting.calls[1].Repeats = 7
	waiting.calls[1].Key = "key-1"
	s := newSite(t, func(c *ui.Config) { c.Approvals = waiting })

	first := regexp.MustCompile(`<div class="what">\s*<p class="repeat".*`)
	notices := first.FindAllString(s.get("/approvals", http.StatusOK), -1)
	if len(notices) != 1 || !strings.Contains(notices[0], "key-1") {
		t.Errorf("the cards begin with the notices %q, want only that of key-1", notices)
	}
}

// showCard returns the approvals page with one call.
func showCard(t *testing.T, call *operate.PendingCall) string {
	t.Helper()
	waiting := &fakeApprovals{calls: []operate.PendingCall{*call}}
	return newSite(t, func(c *ui.Config) { c.Approvals = waiting }).get("/approvals", http.StatusOK)
}

func TestApprovalsPage_TitleIsCall(t *testing.T) {
	check.E2E(t)

	long := strings.Repeat("x", 80)
	for _, c := range []struct {
		tool, input, title string
		listed             []string
	}{
		{"refund", `{"amount":900,"order":"A-1042"}`, "refund amount=900 order=A-1042", nil},
		{"refund", `{"amount":"900","note":"a to=b"}`, `refund amount="900" note="a to=b"`, nil},
		{"Write", `{"content":"` + long + `x","mode":1,"path":"` + long + `"}`, "Write mode=1", []string{"path", "content"}},
		{"mail", `{"body":"a\nb"}`, "mail", []string{"body"}},
		{"Bash", `{"command":"echo ` + long + `","timeout":5}`, "echo " + long, []string{"timeout"}},
	} {
		t.Run(c.title, func(t *testing.T) {
			call := newPendingCall("k7f2", "bot", time.Now())
			call.Tool = c.tool
			call.Input = operate.ListArguments(check.Must(pci.Parse([]byte(c.input), pci.Limits{BytesMax: 1000})))

			text := showCard(t, &call)
			title := regexp.MustCompile(`<h2 id="title-.*</h2>`).FindString(text)
			check.Equal(t, visibleText(title), c.title)
			check.Equal(t, submatches(`<dt>(\w+)</dt>`, text), c.listed)
		})
	}
}

func TestApprovalsPage_RepeatsCountedAmountOnlyIfItDiffers(t *testing.T) {
	check.E2E(t)

	for counted, want := range map[int64]string{900: "as in the call", 9: "9"} {
		call := newPendingCall("k7f2", "bot", time.Now())
		call.Tool = "refund"
		call.Input = []operate.Argument{{Name: "amount", Text: "900"}}
		call.Amounts = map[string]int64{"amount": counted * effect.AmountUnit}

		check.Equal(t, submatches(`Amounts counted.*<dd>(.*)</dd>`, showCard(t, &call)), []string{want})
	}
}

func TestApprovalsPage_SelfRegisteredAgentHasNoOwner(t *testing.T) {
	check.E2E(t)

	call := newPendingCall("k7f2", "bot", time.Now())
	call.Local = false
	call.Owner = ":self-registered"
	expectWords(t, showCard(t, &call), "bot (no owner)")
}

func TestApprovalsPage_ListsEachEffectOnce(t *testing.T) {
	check.E2E(t)

	pay := effect.Effect{Does: "send", What: "money", Where: "remote"}
	remove := effect.Effect{Does: "delete", What: "edits", Where: "project"}
	lose := effect.Effect{Does: "delete", What: "edits", Where: "project", Lost: true}
	deploy := effect.Effect{Does: "write", What: "code", Where: "remote", Labels: "production"}
	for name, c := range map[string]struct {
		effects []effect.Effect
		message string
		want    []string
	}{
		"with a message":    {[]effect.Effect{pay}, "Ask finance.", []string{"Move money"}},
		"without a message": {[]effect.Effect{pay}, "", []string{"Move money"}},
		"labeled":           {[]effect.Effect{deploy}, "Ask.", []string{"Deploy code in production"}},
		"unknown":           {[]effect.Effect{effect.UnknownTool()}, "Ask.", []string{"Use a tool with unknown effects"}},
		"irreversible":      {[]effect.Effect{remove, lose}, "Ask.", []string{"Delete uncommitted work cannot be undone"}},
	} {
		t.Run(name, func(t *testing.T) {
			call := newPendingCall("k7f2", "bot", time.Now(), c.effects...)
			call.Message = c.message

			var got []string
			for _, item := range submatches(`<li>(<span>.*?)</li>`, showCard(t, &call)) {
				got = append(got, withoutTags(item))
			}
			check.Equal(t, got, c.want)
		})
	}
}

func TestApprovalsPage_LimitsListedCalls(t *testing.T) {
	check.E2E(t)

	flood := &fakeApprovals{}
	for i := range 60 {
		flood.calls = append(flood.calls, newPendingCall(fmt.Sprint("call", i), "bot", time.Now()))
	}

	s := newSite(t, func(c *ui.Config) { c.Approvals = flood })
	expectSubstrings(t, s.get("/network", http.StatusOK), `50+<span class="sr"> pending`)
	check.Equal(t, strings.Count(s.get("/approvals", http.StatusOK), `class="ask card"`), 25)
	if !strings.Contains(s.get("/approvals/call59", http.StatusOK), `id="call59"`) {
		t.Error("the newest call is not shown at its own address")
	}
}

// decide submits a decision about a waiting call, as a browser does.
func (s *site) decide(id, step, passphrase string, header http.Header) (string, *http.Response) {
	s.t.Helper()
	form := url.Values{"step": {step}, "passphrase": {passphrase}}
	if call, err := operate.FindPendingCall(newApprovals(time.Now()).calls, id); err == nil {
		form.Set("digest", call.Digest())
	}

	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.url+"/approvals/"+id, strings.NewReader(form.Encode()))
	if err != nil {
		s.t.Fatal(err)
	}

	r.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Sec-Fetch-Site": {"same-origin"}}
	for name, values := range header {
		r.Header[name] = values
	}
	return s.do(r)
}

func TestApprovalsPage_ApprovesAndDenies(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	if text := s.get("/approvals", http.StatusOK); !strings.Contains(text, "2 calls are pending") || !strings.Contains(text, "interval &#39;90") {
		t.Fatalf("the page does not show both calls whole:\n%s", text)
	}

	for name, header := range map[string]http.Header{
		"another site":   {"Sec-Fetch-Site": {"cross-site"}},
		"an old browser": {"Sec-Fetch-Site": nil, "Origin": {"http://evil.example"}},
	} {
		if _, res := s.decide("k7f2", "once", correctPassphrase, header); res.StatusCode != http.StatusForbidden {
			t.Errorf("a request from %s returns %s, want 403", name, res.Status)
		}
	}

	if text, res := s.decide("k7f2", "once", "wrong", nil); res.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "Incorrect passphrase.") || strings.Contains(text, `value="wrong"`) {
		t.Errorf("a wrong passphrase returns %s:\n%s", res.Status, text)
	}
	if _, res := s.decide("k7f2", "once", correctPassphrase, nil); res.StatusCode != http.StatusSeeOther {
		t.Errorf("the right passphrase returns %s", res.Status)
	}
	if text := s.get("/approvals", http.StatusOK); !strings.Contains(text, "Approved once") || !strings.Contains(text, "1 call is pending") {
		t.Errorf("the approval is not shown:\n%s", text)
	}
	if text := s.get("/approvals/k7f2?step=once", http.StatusOK); strings.Contains(text, "Sign and approve") {
		t.Errorf("the form of an approved call is shown again:\n%s", text)
	}
	if text := s.get("/approvals/k7f2?step=report", http.StatusOK); !strings.Contains(text, "Call k7f2 has already been approved") {
		t.Errorf("an approved call without an excerpt is offered for a report:\n%s", text)
	}
	if text := s.get("/approvals/k7f2?step=deny", http.StatusOK); !strings.Contains(text, "This call is approved.") {
		t.Errorf("the headline is not about the approved call:\n%s", text)
	}
	if text := s.get("/approvals/k7f2?step=deny", http.StatusOK); !strings.Contains(text, "Sign and deny") {
		t.Errorf("an approved call cannot be denied:\n%s", text)
	}
	if _, res := s.decide("m3xk", "deny", correctPassphrase, nil); res.StatusCode != http.StatusSeeOther {
		t.Errorf("a denial returns %s", res.Status)
	}
	if text, res := s.decide("m3xk", "for", correctPassphrase, nil); res.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "No pending approvals") {
		t.Errorf("approving a call that was denied returns %s:\n%s", res.Status, text)
	}
}

// TestApprovalsPage_LimitsPassphraseAttempts checks that after several wrong passphrases, the page rejects even the
// correct one.
func TestApprovalsPage_LimitsPassphraseAttempts(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	for range 5 {
		s.decide("k7f2", "once", "guess", nil)
	}
	if text, res := s.decide("k7f2", "once", correctPassphrase, nil); res.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "Too many incorrect passphrases") {
		t.Errorf("after five guesses the next one returns %s", res.Status)
	}
}

// TestApprovalsPage_SuggestsDenyForIrreversibleCall checks which button of an approval is the primary one.
func TestApprovalsPage_SuggestsDenyForIrreversibleCall(t *testing.T) {
	check.E2E(t)

	for lost, want := range map[bool]string{false: "once", true: "deny"} {
		waiting := newPendingCall("k7f2", "bot", time.Now(), effect.Effect{Does: "delete", What: "data", Where: "remote", Lost: lost})
		text := newSite(t, func(c *ui.Config) {
			c.Approvals = &fakeApprovals{
				calls: []operate.PendingCall{waiting},
			}
		}).get("/approvals", http.StatusOK)
		if got := regexp.MustCompile(`class="button main" href="[^"]*step=(\w+)`).FindAllStringSubmatch(text, -1); len(got) != 1 || got[0][1] != want {
			t.Errorf("lost=%v: the primary buttons are %v, want %s", lost, got, want)
		}
	}
}
