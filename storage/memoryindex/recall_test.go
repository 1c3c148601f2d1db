package memoryindex

import (
	"cmp"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// The marks of the questions in testdata.
const (
	markQuestion = "? "
	markLookup   = "= " // by an identifier or a name
)

// A quiz is some notes, and questions to which one of them is the correct result.
type quiz struct {
	notes    []Memory
	relevant map[string]string // the note's text, by question
}

// loadQuiz stores the notes of a file in testdata, and returns them with the questions that have a mark. One agent
// writes the notes five minutes apart, so that unrelated notes are neighbors.
func loadQuiz(f *fixture, file, mark string) quiz {
	b, err := os.ReadFile("testdata/" + file)
	f.must(err)

	q := quiz{relevant: map[string]string{}}
	for line := range strings.Lines(string(b)) {
		if question, ok := strings.CutPrefix(line, mark); ok {
			q.relevant[strings.TrimSpace(question)] = q.notes[len(q.notes)-1].Text
		} else if !strings.ContainsAny(line[:1], "#?=") {
			q.notes = append(q.notes, Memory{
				Text: strings.TrimSpace(line),
				Time: startTime.Add(time.Duration(len(q.notes)) * 5 * time.Minute).UnixMilli(),
			})
		}
	}

	f.add(q.notes...)
	f.awaitVectors()
	return q
}

// recall returns the percentage of the questions whose note is among the first k of a ranking.
func (q quiz) recall(rank func(question string) []Memory, k int) float64 {
	right := 0.0
	for question, wantedNote := range q.relevant {
		found := rank(question)
		if slices.ContainsFunc(found[:min(k, len(found))], func(m Memory) bool { return m.Text == wantedNote }) {
			right++
		}
	}
	return 100 * right / float64(len(q.relevant))
}

func (f *fixture) rankBySearch(question string) []Memory { return f.search(allScopes, question, 10) }

// cosineRanking returns a ranking of notes by cosine similarity alone. It shares only the endpoint with the index.
func (f *fixture) cosineRanking(notes []Memory) func(question string) []Memory {
	embed := func(text string) []byte {
		vectors, err := f.options.Embed.embed(f.t.Context(), batchTimeout, []string{text})
		f.must(err)
		return vectors[0]
	}

	var vectors [][]byte
	for _, note := range notes {
		vectors = append(vectors, embed(note.Text))
	}

	return func(question string) []Memory {
		wanted := embed(question)
		ranked := slices.Clone(notes)
		for i, vector := range vectors {
			ranked[i].Score = dotProduct(wanted, vector) / math.Sqrt(dotProduct(vector, vector))
		}
		slices.SortFunc(ranked, func(a, b Memory) int { return cmp.Compare(b.Score, a.Score) })
		return ranked
	}
}

func TestSearch_RecallOnCodingNotes(t *testing.T) {
	f := newFixture(t, Options{})
	notes := loadQuiz(f, "notes.txt", markQuestion)
	for k, floor := range map[int]float64{1: 70, 3: 85} {
		if got := notes.recall(f.rankBySearch, k); !(got >= floor) {
			t.Errorf("%.1f %% of the questions have their note among the first %d results, want at least %.0f %%",
				got, k, floor)
		}
	}
}
