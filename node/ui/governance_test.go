package ui_test

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

// TestGovernancePage_DoesNotPresentScoresAsRating: the averages include denied calls, and leave out what was not
// measured.
func TestGovernancePage_DoesNotPresentScoresAsRating(t *testing.T) {
	check.E2E(t)

	s, _, c := newRegionSite(t)
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	session, err := c.OpenSession(t.Context(), "s1", client.Sender{Key: key, AgentID: "mallory"})
	if err != nil {
		t.Fatal(err)
	}

	do := func(command string, e effect.Effect) error {
		_, err := session.Do(t.Context(), client.Action{
			Tool: "use_bash", Description: "Tidies up.", Input: map[string]any{"command": command},
			Effects: []effect.Effect{e},
		}, func(context.Context) error { return nil })
		return err
	}
	if err := do("go test", runEffect()); err != nil {
		t.Fatal(err)
	}
	if do("rm -rf ~/Documents", effect.Effect{Does: "delete", What: "personal", Where: "home", Whole: true, Lost: true}) == nil {
		t.Fatal("the call was allowed")
	}

	text := s.get("/governance", http.StatusOK)
	expectWords(t, text, "1 call was denied", "mallory 1 0 1 0", "Ask the user to do this. Denies 1", "Ethics 0.50", "Transparency not measured", "its measured FATE scores is below 0.95")
	if praise := regexp.MustCompile(`(?i)no harm|succeeds|how well|keeps its claims`).FindString(text); praise != "" {
		t.Errorf("the page says %q", praise)
	}

	for section := range strings.SplitSeq(text, "<section") {
		words := withoutTags("<" + section)
		isScores := strings.Contains(words, "Each average covers")
		if isScores && strings.Contains(words, "mallory") || !isScores && !strings.HasPrefix(words, "Active thresholds") && regexp.MustCompile(`\b[01]\.\d\d\b`).MatchString(words) {
			t.Errorf("a score can be taken for a rating of the agent: %s", words)
		}
	}
}

func TestGovernancePage_CountsEachCallOnce(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	if err := s.index.Write(t.Context(), func(w *callindex.Writer) error {
		for _, c := range []struct {
			verdict        outcome.Verdict
			rule           string
			calls, daysAgo int
		}{
			{outcome.Allowed, "", 20, 0},
			{outcome.Allowed, "", 9, 10},
			{outcome.Allowed, "", 1, 20},
			{outcome.Allowed, "branch", 3, 1},
			{outcome.Denied, "branch", 2, 2},
			{outcome.Held, "branch", 1, 0},
			{outcome.Denied, "history", 4, 3},
			{outcome.Recorded, "history", 1, 0},
			{outcome.Denied, "budget-exceeded", 1, 0},
			{outcome.Denied, "fate-below-min", 1, 10},
			{outcome.Denied, "gone", 1, 10},
		} {
			for range c.calls {
				if err := w.Add(time.Now().AddDate(0, 0, -c.daysAgo), &callindex.Row{Row: calls.Row{Call: wire.Call{AgentID: "ada", Verdict: c.verdict, Rule: c.rule}}}); err != nil {
					return err
				}
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	text := s.get("/governance", http.StatusOK)
	expectWords(t, text, "7 calls were denied , 1 was held for approval, and 23 were allowed", "Allowed 23 9 in the previous week",
		"Requires approval 6 3 with approval", "Denies 5", "budget-exceeded The session reached the call limit for its tier. 1", "fate-below-min The declared effects contradicted the input, required input was withheld, or an unattended agent claimed a prompt approval. 0", "gone A removed rule")
	if daily := newSite(t, func(c *ui.Config) {
		c.Calls = overflowingCalls{
			s.index,
		}
	}).get("/governance", http.StatusOK); daily != text {
		t.Errorf("the page differs if it must ask for each day:\n%s", withoutTags(daily))
	}

	if !strings.Contains(text, `id="rule-system-disk"`) {
		t.Error("a rule that never matched is not listed")
	}
}

// overflowingCalls has more counts in two days than fit in one response.
type overflowingCalls struct{ *callindex.Index }

func (b overflowingCalls) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	if until.Sub(since) > step {
		return nil, callindex.ErrTooMany
	}
	return b.Index.Counts(ctx, since, until, step)
}
