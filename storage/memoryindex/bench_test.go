package memoryindex

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

func cpuTime() time.Duration {
	var r syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &r)
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// BenchmarkSearch searches one scope for eight words in a row from the guides.
func BenchmarkSearch(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			f, random := newFixture(b, Options{}), rand.New(rand.NewPCG(1, 1))
			began := cpuTime()
			for batch := range slices.Chunk(randomNotes(random, n), 1000) {
				f.add(batch...)
			}

			built := cpuTime()
			f.ledger = slices.Repeat([]func(*Tx) error{nil}, n) // frees the texts
			f.reopen(Options{})
			opened := cpuTime()
			var times []time.Duration
			for b.Loop() {
				before := cpuTime()
				f.search(allScopes, randomPassage(random, 8), 10)
				times = append(times, cpuTime()-before)
			}

			slices.Sort(times)
			searched := cpuTime()
			for i := range 10 {
				f.forget(fmt.Sprint(i * n / 10))
			}

			b.ReportMetric((cpuTime()-searched).Seconds()*100, "cpu-ms/forget")
			b.ReportMetric(times[len(times)/2].Seconds()*1000, "cpu-ms-p50")
			b.ReportMetric(times[len(times)*99/100].Seconds()*1000, "cpu-ms-p99")
			b.ReportMetric((built - began).Seconds(), "cpu-s/build")
			b.ReportMetric((opened - built).Seconds(), "cpu-s/open")
			b.ReportMetric(float64(len(f.readFiles())/n), "B/memory")
		})
	}
}

// A conversation is one of LoCoMo's, in either of its published layouts.
type conversation struct {
	Name string                     `json:"sample_id"`
	Talk map[string]json.RawMessage `json:"conversation"`
	QA   []struct {
		Question string
		Evidence []string
		Category int
	}
}

// readLoCoMo reads locomo10.json, or a directory with a file for each conversation.
func readLoCoMo(f *fixture, path string) (all []conversation) {
	decode := func(path string, v any) {
		b, err := os.ReadFile(path)
		f.must(err)
		f.must(json.Unmarshal(b, v))
	}

	paths, _ := filepath.Glob(filepath.Join(path, "*.json"))
	if paths == nil {
		decode(path, &all)
	}

	for _, path := range paths {
		c := conversation{Name: "conv-" + strings.TrimSuffix(filepath.Base(path), ".json")}
		decode(path, &c)
		decode(path, &c.Talk)
		all = append(all, c)
	}

	return all
}

// store stores each turn as one agent would that notes who said what, and returns the ids of the turns.
func (c conversation) store(f *fixture) (turns []string) {
	for session := 1; c.Talk[fmt.Sprint("session_", session)] != nil; session++ {
		var date string
		var said []struct {
			Speaker, Text string
			ID            string `json:"dia_id"`
			Caption       string `json:"blip_caption"`
		}

		f.must(json.Unmarshal(c.Talk[fmt.Sprint("session_", session)], &said))
		f.must(json.Unmarshal(c.Talk[fmt.Sprint("session_", session, "_date_time")], &date))
		at, err := time.Parse("3:04 pm on 2 January, 2006", date)
		f.must(err)
		var memories []Memory
		for _, s := range said {
			turns = append(turns, s.ID)
			if s.Caption != "" {
				s.Text += " " + s.Caption
			}
			memories = append(memories, Memory{
				ID:   c.Name + "/" + s.ID,
				Key:  c.Name,
				Time: at.UnixMilli(),
				Text: s.Speaker + ": " + s.Text,
			})
		}

		f.add(memories...)
	}
	return turns
}

// failOnLog fails a benchmark when the index logs, because then only the word search ran.
type failOnLog struct{ testing.TB }

func (f failOnLog) Write(line []byte) (int, error) { f.Errorf("%s", line); return len(line), nil }

// reportRecall reports how often a question's note is the first result, and among the first three. With embeddings, it
// also reports that for plain cosine similarity.
func reportRecall(b *testing.B, options Options, file, mark string) {
	b.Helper()
	f := newFixture(b, options)
	q := loadQuiz(f, file, mark)
	rankings := map[string]func(string) []Memory{"": f.rankBySearch}
	if options.Embed != nil {
		rankings["cosine-"] = f.cosineRanking(q.notes)
	}

	if options.Embed != nil && q.recall(f.rankBySearch, 1) < q.recall(rankings["cosine-"], 1) {
		b.Error("search puts the right note first less often than plain cosine similarity")
	}

	for name, rank := range rankings {
		b.ReportMetric(q.recall(rank, 1), name+"%@1")
		b.ReportMetric(q.recall(rank, 3), name+"%@3")
	}
	b.ReportMetric(float64(len(q.relevant)), "questions")
}

// BenchmarkRecall measures which share of a question's evidence is among the first results.
// It always asks the project's own questions. It asks those of LoCoMo if BIZRA_LOCOMO names the data set.
func BenchmarkRecall(b *testing.B) {
	options := Options{Log: slog.New(slog.NewTextHandler(failOnLog{b}, nil))}
	if url := os.Getenv("BIZRA_EMBED_URL"); url != "" {
		options.Embed = &Endpoint{URL: url, Model: cmp.Or(os.Getenv("BIZRA_EMBED_MODEL"), "all-MiniLM-L6-v2")}
	}

	b.Run("notes", func(b *testing.B) { reportRecall(b, options, "notes.txt", markQuestion) })
	b.Run("paraphrases", func(b *testing.B) { reportRecall(b, options, "paraphrases.txt", markQuestion) })
	b.Run("lookups", func(b *testing.B) { reportRecall(b, options, "paraphrases.txt", markLookup) })
	b.Run("new-paraphrases", func(b *testing.B) { reportRecall(b, options, "kept-back.txt", markQuestion) })
	b.Run("new-lookups", func(b *testing.B) { reportRecall(b, options, "kept-back.txt", markLookup) })
	if os.Getenv("BIZRA_LOCOMO") == "" {
		return
	}

	for _, half := range []string{"tuning", "kept-back"} {
		b.Run(half, func(b *testing.B) {
			f := newFixture(b, options)
			sum := 0.0
			questions := 0.0
			for _, c := range readLoCoMo(f, os.Getenv("BIZRA_LOCOMO")) {
				if slices.ContainsFunc([]string{"26", "30", "41", "42", "43"}, func(n string) bool { return strings.HasSuffix(c.Name, n) }) != (half == "tuning") {
					continue
				}

				turns := c.store(f)
				f.awaitVectors()
				for _, q := range c.QA {
					evidence := map[string]bool{}
					for _, m := range regexp.MustCompile(`D:?0*(\d+):0*(\d+)`).FindAllStringSubmatch(strings.Join(q.Evidence, " "), -1) { // a few are malformed
						if id := "D" + m[1] + ":" + m[2]; slices.Contains(turns, id) {
							evidence[c.Name+"/"+id] = true
						}
					}

					if len(evidence) == 0 || q.Category == 5 { // 5 has no correct result
						continue
					}

					questions++
					for _, m := range f.search(onlyScope(c.Name), q.Question, 10) {
						if evidence[m.ID] {
							sum += 1 / float64(len(evidence))
						}
					}
				}
			}

			b.ReportMetric(100*sum/questions, "%@10")
			b.ReportMetric(questions, "questions")
		})
	}
}
