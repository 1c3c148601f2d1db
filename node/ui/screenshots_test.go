//go:build browser

package ui_test

import (
	"context"
	"encoding/json"
	"os/exec"
	"testing"
	"time"

	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/program"
)

// TestScreenshots takes the screenshots in docs/agents/log.md. `make check-screenshots` runs it.
func TestScreenshots(t *testing.T) {
	program.Watch(t)

	s := newSite(t, func(c *ui.Config) { c.Calls = scoredCalls{Index: sampleIndex} })
	stopped, err := sampleIndex.List(t.Context(), wire.CallQuery{Text: "terraform destroy", Limit: 1})
	if err != nil || len(stopped.Calls) != 1 {
		t.Fatalf("the sample has the calls %+v (%v), want one", stopped, err)
	}

	chromium, err := exec.LookPath("chromium")
	if err != nil {
		chromium, err = exec.LookPath("google-chrome")
	}
	if err != nil {
		t.Fatalf("the screenshots need chromium: %v", err)
	}

	task, err := json.Marshal(map[string]any{
		"task":     "screenshots",
		"chromium": chromium,
		"address":  s.url,
		"pictures": [][3]string{
			{"calls", "/calls/" + stopped.Calls[0].ID, "light"},
			{"governance", "/governance", "dark"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "node", "../../bin/browser/pages.js", string(task)).CombinedOutput(); err != nil {
		t.Fatalf("the browser: %v\n%s", err, out)
	}
}

// scoredCalls is an index that also has scores. Otherwise, only a region has them.
type scoredCalls struct{ *callindex.Index }

// Scores returns one average for the period.
func (scoredCalls) Scores(_ context.Context, since, _ time.Time, _ time.Duration) ([]wire.AverageScores, error) {
	n := float64(since.YearDay() % 7)
	return []wire.AverageScores{
		{
			At:             since.UTC().Format(time.RFC3339),
			Calls:          200,
			Composite:      new(0.962 + n/500),
			Accountability: new(1.0),
			Ethics:         new(0.962 + n/500),
			Reputation:     new(0.81),
		},
	}, nil
}
