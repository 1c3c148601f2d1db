package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/memory"
	"github.com/bizra/bizra/pci"
)

// withText returns a proof whose reason is a detached text.
func (c *cast) withText(t *testing.T, text detached.Text) []byte {
	t.Helper()
	d, err := text.Digest()
	if err != nil {
		t.Fatal(err)
	}
	e := c.agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s", "reason": d.Fields()}, "")
	return detached.Join(e.Canonical(), []detached.Text{text})
}

// TestTextsTravel checks that texts reach the leader from any node, and are stored after the commit of their proofs. If
// storing fails, the next attempt stores them. If a text does not match its digest, the proof is refused.
func TestTextsTravel(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCast(t, 3, 1, nil)
				c.lead(0)
				leader, text := c.regions[0], detached.Text{Text: "a good reason"}
				leader.keep = func(call int) error {
					if len(leader.proposed) != call {
						t.Errorf("the texts came after %d log entries, want %d", len(leader.proposed), call)
					}
					if call == 1 {
						return region.ErrNotCommitted
					}
					return nil
				}

				raw := [][]byte{
					c.withText(t, text), c.proofs(1)[0],
					bytes.Replace(c.withText(t, text), []byte("a good"), []byte("a best"), 1),
				}
				outcomes, err := c.queues[from].Submit(t.Context(), raw)
				if err != nil || outcomes[0].Reject != nil || outcomes[1].Reject != nil || outcomes[2].Reject == nil || outcomes[2].Reject.Code != pci.RejectSchema {
					t.Fatalf("Submit = %+v, %v; want two receipts and a SCHEMA rejection", outcomes, err)
				}
				if !slices.Equal(leader.texts, []detached.Text{text}) {
					t.Errorf("the region keeps %v", leader.texts)
				}
			})
		})
	}
}

// TestTextsThatAreNotStored checks that the error is not region.ErrNotCommitted if a proof was committed but its text
// was not stored.
func TestTextsThatAreNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 0, func(cfg *Config) { cfg.patience = 150 * time.Millisecond })
		c.lead(0)
		c.regions[0].keep = func(int) error { return region.ErrNotCommitted }
		_, err := c.queues[0].Submit(t.Context(), [][]byte{c.withText(t, detached.Text{Text: "a good reason"})})
		if !errors.Is(err, region.ErrUnknownOutcome) || errors.Is(err, region.ErrNotCommitted) {
			t.Errorf("%v, want an unknown outcome", err)
		}
	})
}

func TestAMemoryIsLimitedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 0, nil)
		c.lead(0)
		longest := strings.Repeat("é", memory.TextMax/2)

		for words, wantRefused := range map[string]bool{longest: false, longest + "x": true} {
			text := detached.Text{Text: words}
			digest, _ := text.Digest()
			proof := c.agent.Sign(action.MemoryStore, map[string]any{"text": digest.Fields()}, "")
			raw := detached.Join(proof.Canonical(), []detached.Text{text})

			got, err := c.queues[0].Submit(t.Context(), [][]byte{raw})
			if err != nil || (got[0].Reject != nil) != wantRefused {
				t.Errorf("a memory of %d bytes got %+v, %v; want a refusal: %t", len(words), got, err, wantRefused)
			}
		}
	})
}

// slowTexts is a region that stores no text until a channel is closed.
type slowTexts struct {
	Region
	release chan struct{}
	waiting *atomic.Int64
}

func (r slowTexts) KeepTexts(ctx context.Context, receipts []fsm.Receipt, texts [][]detached.Text) error {
	r.waiting.Add(1)
	select {
	case <-r.release:
		return r.Region.KeepTexts(ctx, receipts, texts)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// castWithSlowTexts returns three voters. The first one leads.
func castWithSlowTexts(t *testing.T) (*cast, slowTexts) {
	slow := slowTexts{release: make(chan struct{}), waiting: &atomic.Int64{}}
	c := newCast(t, 3, 0, func(cfg *Config) {
		cfg.workers = 1 // so that all waiting proofs are verified at once
		inner := cfg.Region
		cfg.Region = func() Region { return slowTexts{inner(), slow.release, slow.waiting} }
	})
	c.lead(0)
	return c, slow
}

func TestWaitingRequestsShareARoundOfTexts(t *testing.T) {
	for name, test := range map[string]struct{ nodes, requests, textBytes, wantRounds int }{
		"at the leader":  {1, 12, 10, 1},
		"also forwarded": {3, 12, 10, 1},
		"a full round":   {1, roundBytesEnough / detached.TextBytesMax, detached.TextBytesMax, 1},
		"one text more":  {1, roundBytesEnough/detached.TextBytesMax + 1, detached.TextBytesMax, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, slow := castWithSlowTexts(t)
			leader := c.regions[0]

			// The requests pile up behind proofs without texts, whose entry takes a second.
			var requests sync.WaitGroup
			leader.on(func(context.Context, int) error {
				<-time.After(time.Second)
				return nil
			})
			ahead := c.proofs(2 * test.requests)
			requests.Go(func() { c.queues[0].Submit(t.Context(), ahead) })
			synctest.Wait()

			impatient, hangUp := context.WithCancel(t.Context())
			defer hangUp()
			var acknowledged atomic.Int64
			for i := range test.requests {
				raw := c.withText(t, detached.Text{Text: strings.Repeat("x", test.textBytes)})
				ctx := t.Context()
				if i == 0 {
					ctx = impatient
				}
				requests.Go(func() {
					if _, err := c.queues[i%test.nodes].Submit(ctx, [][]byte{raw}); err == nil {
						acknowledged.Add(1)
					}
				})
			}

			<-time.After(3 * time.Second)
			hangUp()
			synctest.Wait()
			if acknowledged.Load() > 0 {
				t.Errorf("%s: a request was acknowledged before its text was stored", name)
			}

			close(slow.release)
			requests.Wait()
			synctest.Wait()
			if int(acknowledged.Load()) != test.requests-1 || len(leader.texts) != test.requests {
				t.Errorf("%s: %d of %d requests succeeded, with %d texts; only one has hung up",
					name, acknowledged.Load(), test.requests, len(leader.texts))
			}
			if leader.keeps != test.wantRounds {
				t.Errorf("%s: %d rounds, want %d", name, leader.keeps, test.wantRounds)
			}
		})
	}
}

func TestSendersThatHangUpCannotPileUpRoundsOfTexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, slow := castWithSlowTexts(t)
		for range entriesMax + 1 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			c.queues[0].Submit(ctx, [][]byte{c.withText(t, detached.Text{Text: "why"})})
			cancel()
		}
		if got := slow.waiting.Load(); got != entriesMax {
			t.Errorf("%d rounds run, want %d", got, entriesMax)
		}

		time.AfterFunc(time.Second, func() { close(slow.release) })
		if _, err := c.queues[0].Submit(t.Context(), c.proofs(1)); err != nil {
			t.Errorf("a proof that waited for the rounds got %v", err)
		}
	})
}

func TestARepeatStaysOutOfASharedRoundOfTexts(t *testing.T) {
	leader := alone()
	q := queueOver(leader, Config{})
	decided := func(text string, repeated bool) *submission {
		return &submission{
			texts:    [][]detached.Text{{{Text: text}}},
			outcomes: []Decided{{Receipt: fsm.Receipt{Repeated: repeated}}},
		}
	}
	repeat := decided("old", true)

	q.mu.Lock()
	q.keepTexts([]*submission{decided("a", false), repeat, decided("b", false)})
	q.mu.Unlock()
	q.wg.Wait()

	err := q.awaitTexts(t.Context(), repeat)
	want := []detached.Text{{Text: "a"}, {Text: "b"}, {Text: "old"}}
	if err != nil || leader.keeps != 2 || !slices.Equal(leader.texts, want) {
		t.Errorf("%d rounds stored %v (%v), want 2 rounds and %v", leader.keeps, leader.texts, err, want)
	}
}
