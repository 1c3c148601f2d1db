package memoryindex

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/periodic"
)

// A fakeEmbedder is an embedding endpoint that knows that a car is an automobile. Like a small real one, it refuses
// long texts.
type fakeEmbedder struct {
	down     atomic.Bool
	delay    atomic.Int64
	embedded atomic.Int64 // how many it has embedded

	synonyms map[string]string // each key gets the vector of its value
}

func (m *fakeEmbedder) options(name string) Options {
	return Options{
		Embed: &Endpoint{
			URL:    "http://model/v1/embeddings",
			Model:  name,
			Key:    "key",
			Client: &http.Client{Transport: m},
		},
	}
}

func (m *fakeEmbedder) RoundTrip(req *http.Request) (*http.Response, error) {
	var q struct {
		Model string
		Input []string
	}
	if err := errors.Join(json.NewDecoder(req.Body).Decode(&q), periodic.Sleep(req.Context(), time.Duration(m.delay.Load()))); err != nil {
		return nil, err
	}

	w := httptest.NewRecorder()
	var data []any
	for i, text := range q.Input {
		if m.down.Load() || len(text) > 512 || !utf8.ValidString(text) || text == "refused" || req.Header.Get("Authorization") != "Bearer key" {
			w.WriteHeader(http.StatusInternalServerError)
			return w.Result(), nil
		}
		if strings.Contains(text, "automobile") {
			text = "car"
		}
		text = cmp.Or(m.synonyms[q.Input[i]], text)

		random := rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(q.Model+text))), 0))
		vector := make([]float64, 384)
		for k := range vector {
			vector[k] = random.NormFloat64()
		}
		data = append(data, map[string]any{"index": i, "embedding": vector})
	}

	m.embedded.Add(int64(len(data)))
	json.NewEncoder(w).Encode(map[string]any{"data": data})
	return w.Result(), nil
}

func (f *fixture) expectFirst(query, want string) {
	f.t.Helper()
	if got := ids(f.search(allScopes, query, 1)); len(got) != 1 || got[0] != want {
		f.t.Errorf("the search for %q found %q first, want %q", query, got, want)
	}
}

func advanceClock(t *testing.T, d time.Duration) {
	periodic.Sleep(t.Context(), d)
	synctest.Wait()
}

func TestVectors_MatchByMeaningAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m fakeEmbedder
		f := newFixture(t, m.options("a"))
		f.add(Memory{Text: "refused"}, Memory{ID: "long", Text: strings.Repeat("长", 1000) + " automobile"}, Memory{
			ID:   "bike",
			Text: "a bike",
		})
		advanceClock(t, time.Hour)
		f.expectFirst("car", "long")
		if found := f.search(onlyScope("other"), "car", 10); found != nil {
			t.Errorf("vectors found %v in another scope", ids(found))
		}

		before := m.embedded.Load()
		f.reopen(m.options("a"))
		advanceClock(t, time.Hour)
		if m.embedded.Load() != before {
			t.Error("a restart made vectors again")
		}
		f.expectFirst("car", "long")

		// Another model with equal dimensions embeds queries, but has made no vector yet.
		m.delay.Store(int64(queryTimeout / 2))
		f.reopen(m.options("b"))
		f.expectResults("bikes", "bike")
		advanceClock(t, time.Hour)
		f.expectFirst("car", "long")
	})
}

func TestSearch_MasksSecretsForEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		query := "why does ghp_" + "Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9 fail"
		m := fakeEmbedder{synonyms: map[string]string{query: "leaked", secret.Mask(query): "masked"}}
		f := newFixture(t, m.options("a"))
		f.add(Memory{ID: "leaked", Text: "leaked"}, Memory{ID: "masked", Text: "masked"})
		advanceClock(t, time.Hour)
		f.expectFirst(query, "masked")
	})
}

func TestSearch_RanksMeaningAboveSharedWords(t *testing.T) {
	for name, c := range map[string]struct{ query, other string }{
		"a prefix":            {"car", "Carla wants a PDF."},
		"one word of several": {"blue automobile parking", "The logo is blue."},
		"half of the words":   {"automobile insurance", "Health insurance starts in May."},
		"a small number":      {"automobile for 2", "Retry 2 times."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := fakeEmbedder{synonyms: map[string]string{c.query: "Omar has a Toyota."}}
				f := newFixture(t, m.options("a"))
				f.add(Memory{ID: "meant", Text: "Omar has a Toyota."}, Memory{Text: c.other})
				synctest.Wait()
				f.expectFirst(c.query, "meant")
			})
		})
	}
}

// TestSearch_RanksLookupsAboveMeaning gives each query the embedding of another memory, as a model does that cannot tell
// two IDs apart.
func TestSearch_RanksLookupsAboveMeaning(t *testing.T) {
	for query, text := range map[string]string{
		"Okonkwo":  "Write to Mr. Okonkwo.",
		"9f3c2ab":  "Commit 9f3c2ab71e counts sessions.",
		"HTTPS":    "Use HTTPS.",
		"ORD-7731": "ORD-7731 is late.",
		"what did the team conclude in the review of 48213": "Ticket 48213 is closed.",
	} {
		synctest.Test(t, func(t *testing.T) {
			m := fakeEmbedder{synonyms: map[string]string{query: "Use HTTP for ORD-7713 and 48231."}}
			f := newFixture(t, m.options("a"))
			f.add(Memory{ID: "wanted", Text: text}, Memory{Text: m.synonyms[query]})
			synctest.Wait()
			f.expectFirst(query, "wanted")
		})
	}
}

func TestSearch_RanksMeaningAboveQuantities(t *testing.T) {
	for term, place := range map[string]int{"2019": 0, "1000": 0, "10pm": 0, "48213": leaders - 1} {
		synctest.Test(t, func(t *testing.T) {
			query := "sales " + term
			m := fakeEmbedder{synonyms: map[string]string{query: "Revenue excludes refunds."}}
			f := newFixture(t, m.options("a"))
			f.add(Memory{ID: "wanted", Text: m.synonyms[query]})
			for _, subject := range []string{"party", "contract", "upload"} {
				f.add(Memory{Text: subject + " " + term})
			}
			synctest.Wait()

			if got := f.rankBySearch(query); len(got) <= place || got[place].Text != m.synonyms[query] {
				t.Errorf("%q finds %v, want the memory about revenue at %d", query, got, place)
			}
		})
	}
}

func TestVectors_FallBackToWordsIfEndpointFails(t *testing.T) {
	for name, fail := range map[string]func(*fakeEmbedder){
		"down": func(m *fakeEmbedder) { m.down.Store(true) }, "slow": func(m *fakeEmbedder) { m.delay.Store(int64(time.Hour)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var m fakeEmbedder
				fail(&m)
				f, began := newFixture(t, m.options("a")), time.Now()
				f.add(Memory{Text: "an automobile"}, Memory{Text: "a bike"})
				for range 10 {
					f.expectResults("bike", "1")
				}

				if took := time.Since(began); took > queryTimeout {
					t.Errorf("ten searches waited %v, want at most %v", took, queryTimeout)
				}
				if !f.options.Embed.Failing() {
					t.Error("the endpoint does not count as failing")
				}

				m.down.Store(false)
				m.delay.Store(0)
				advanceClock(t, time.Hour)
				f.expectFirst("car", "0")
				if f.options.Embed.Failing() {
					t.Error("the endpoint works again, but counts as failing")
				}
			})
		})
	}
}

func TestSearch_ReportsWhenDegraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m fakeEmbedder
		f := newFixture(t, m.options("a"))
		expect := func(when, query, want string) {
			t.Helper()
			_, got, err := f.Search(t.Context(), onlyScope(""), Query{Text: query}, startTime)
			if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("%s: degraded is %q (%v), want %q", when, got, err, want)
			}
		}

		f.add(Memory{Text: "a bike"}, Memory{Key: "other", Text: "refused"})
		advanceClock(t, time.Hour)
		expect("only another scope lacks a vector", "bike", "")

		m.delay.Store(int64(queryTimeout + time.Millisecond))
		expect("slow endpoint", "bike", "endpoint")
		m.delay.Store(0)
		expect("during the pause", "bike", "endpoint")
		expect("a listing during the pause", "", "")
		advanceClock(t, queryPause)
		expect("after the pause", "bike", "")

		m.down.Store(true)
		expect("failed endpoint", "bike", "endpoint")
		m.down.Store(false)

		f.add(Memory{ID: "refused", Text: "refused"})
		advanceClock(t, time.Hour)
		expect("a memory lacks its vector", "bike", "no embeddings")
		f.forget("refused")
		expect("that memory is forgotten", "bike", "")

		f.reopen(Options{})
		expect("no model", "bike", "")
	})
}

func TestForget_LeavesNoVectorOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m fakeEmbedder
		f := newFixture(t, m.options("a"))
		stored := func(i int) bool {
			vectors, err := m.options("a").Embed.embed(t.Context(), time.Hour, []string{fmt.Sprint("note ", i)})
			f.must(err)
			return bytes.Contains(f.readFiles(), vectors[0][:32]) || bytes.Contains(f.readFiles(), vectors[0][352:])
		}

		for i := range 60 {
			f.add(Memory{Key: fmt.Sprint(i % 3), Text: fmt.Sprint("note ", i)})
		}

		synctest.Wait()
		for i := range 30 {
			if !stored(i) {
				t.Fatalf("the files lack vector %d before it is forgotten", i)
			}
			f.forget(fmt.Sprint(i))
			if stored(i) {
				t.Errorf("the files have vector %d after it was forgotten", i)
			}
		}

		m.delay.Store(int64(time.Second))
		f.add(Memory{ID: "late", Text: "note 99"})
		synctest.Wait()
		f.forget("late")
		advanceClock(t, time.Minute)
		if stored(99) {
			t.Error("the files have a vector that arrived after its memory was forgotten")
		}
	})
}

func TestDecodeVectors_LimitsDimensions(t *testing.T) {
	for n, ok := range map[int]bool{dimensionsMax: true, dimensionsMax + 1: false} {
		if _, err := decodeVectors(strings.NewReader(`{"data":[{"embedding":[`+strings.Repeat("1,", n-1)+`1]}]}`), 1); (err == nil) != ok {
			t.Errorf("a vector of %d numbers gave the error %v", n, err)
		}
	}
}

func FuzzDecodeVectors(f *testing.F) {
	for _, second := range []string{
		`1,"embedding":[0,0]`, `0,"embedding":[1]`, `2,"embedding":[1]`, `1,"embedding":[]`, `1,"embedding":[1e39]`,
	} {
		f.Add(`{"data":[{"index":0,"embedding":[0.5,-1]},{"index":` + second + `}]}`)
	}
	f.Fuzz(func(t *testing.T, responseBody string) {
		vectors, err := decodeVectors(strings.NewReader(responseBody), 2)
		if err == nil && (len(vectors) != 2 || len(vectors[0]) == 0 || len(vectors[1]) == 0) {
			t.Errorf("%q gave the vectors %v", responseBody, vectors)
		}
	})
}
