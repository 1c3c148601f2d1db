package memoryindex

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// recallOfNotes returns the percentage of the questions in testdata/notes.txt whose note is among the first k results.
// One agent writes the notes five minutes apart, so that unrelated notes are neighbors.
func recallOfNotes(f *fixture, k int) float64 {
	b, err := os.ReadFile("testdata/notes.txt")
	f.must(err)
	var memories []Memory
	answers := map[string]string{}
	for line := range strings.Lines(string(b)) {
		if question, ok := strings.CutPrefix(line, "? "); ok {
			answers[strings.TrimSpace(question)] = memories[len(memories)-1].Text
		} else if line[0] != '#' {
			memories = append(memories, Memory{
				Text: strings.TrimSpace(line),
				Time: startTime.Add(time.Duration(len(memories)) * 5 * time.Minute).UnixMilli(),
			})
		}
	}

	f.add(memories...)
	f.awaitVectors()
	right := 0.0
	for question, answer := range answers {
		if slices.ContainsFunc(f.search(allScopes, question, k), func(m Memory) bool { return m.Text == answer }) {
			right++
		}
	}

	return 100 * right / float64(len(answers))
}

func TestSearch_RecallOnCodingNotes(t *testing.T) {
	for k, floor := range map[int]float64{1: 70, 3: 85} {
		if got := recallOfNotes(newFixture(t, Options{}), k); !(got >= floor) {
			t.Errorf("%.1f %% of the questions have their note among the first %d results, want at least %.0f %%",
				got, k, floor)
		}
	}
}
