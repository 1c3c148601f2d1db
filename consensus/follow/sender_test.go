package follow

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
)

// TestABusyRegionTellsOfManyEntriesAtOnce lets regions commit single entries, with votes between them. Followers must
// get entries at once after a pause or with a seal. Otherwise, entries are sent together, and a small number of them
// waits longer.
func TestABusyRegionTellsOfManyEntriesAtOnce(t *testing.T) {
	for name, c := range map[string]busy{
		"members": {
			interval:    7 * time.Millisecond,
			entries:     100,
			late:        frameInterval,
			framesLeast: 12,
			framesMost:  20,
		},
		"to another region, one now and then": {
			abroad:      true,
			interval:    170 * time.Millisecond,
			entries:     30,
			late:        foreignFrameInterval,
			framesLeast: 6,
			framesMost:  7,
		},
		"abroad, many": {
			abroad:      true,
			interval:    7 * time.Millisecond,
			entries:     100,
			late:        foreignBacklogMax * 7 * time.Millisecond,
			framesLeast: 4,
			framesMost:  5,
		},
		"abroad, very many": {
			abroad:      true,
			interval:    970 * time.Microsecond,
			entries:     500,
			late:        frameInterval,
			framesLeast: 10,
			framesMost:  12,
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, c.test) })
	}
}

type busy struct {
	abroad                  bool
	interval                time.Duration // rarely at the moment when a frame is sent
	entries                 int
	late                    time.Duration // maximum delay
	framesLeast, framesMost int
}

func (c busy) test(t *testing.T) {
	const pause = 2 * foreignFrameInterval
	o := newOrigin(t, openFed(), "a")
	cfg := o.serverConfig()
	if c.abroad {
		cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: quiet()}) // has no peers
	}
	srv := newServer(cfg)
	near, done := asked(srv, 0, 0)
	held := int64(len(want(t, near, frameEntries).Entries))

	committed := make([]time.Time, held+int64(c.entries)) // time of each entry's commit, before the feed announces it
	var sealed time.Time
	go func() {
		<-time.After(pause)
		for range c.entries {
			committed[o.m.Size()] = time.Now()
			o.grow(1)
			o.feed.Advance(o.m.Size(), false) // as after a vote
			<-time.After(c.interval)
		}
		sealed = time.Now()
		o.seal()
	}()
	frames := 0
	var latest time.Duration
	for {
		f, err := readFrame(near)
		if err != nil {
			t.Fatal(err)
		}
		if f.Kind == frameSeal {
			break
		}
		if f.Kind != frameEntries {
			continue
		}

		late := time.Since(committed[f.First])
		if frames == 0 && late != 0 {
			t.Errorf("after a pause an entry came %v late", late)
		}

		latest = max(latest, late)
		held += int64(len(f.Entries))
		frames++
	}
	if late := time.Since(sealed); late != 0 || held < int64(len(committed)) {
		t.Errorf("the seal came %v late, with %d of %d entries before it", late, held, len(committed))
	}
	if frames < c.framesLeast || frames > c.framesMost || latest > c.late {
		t.Errorf("%d frames, the latest %v after its first entry; want %d to %d, within %v",
			frames, latest, c.framesLeast, c.framesMost, c.late)
	}
	_ = near.Close()
	<-done
}

// TestALedgerIsReadOnceForAllWhoKeepUp lets many followers wait for the same entries.
func TestALedgerIsReadOnceForAllWhoKeepUp(t *testing.T) {
	const followers, batches = 20, 10
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(t, openFed(), "a").grow(3)
		cfg := o.serverConfig()
		var views atomic.Int64
		cfg.Read = lends(func() (*fsm.View, error) { views.Add(1); return o.m.View() })
		srv := newServer(cfg)
		var held [followers]struct{ entries, seals int64 }
		for i := range followers {
			near, done := asked(srv, int64(i%2), 0) // half of them have the first entry
			t.Cleanup(func() { _ = near.Close(); <-done })
			has := &held[i]
			has.entries = int64(i % 2)
			go func() {
				for {
					switch f, err := readFrame(near); {
					case err != nil:
						return
					case f.Kind == frameEntries && f.First == has.entries:
						has.entries += int64(len(f.Entries))
					case f.Kind == frameSeal && f.Seal.Number == has.seals && f.Seal.Size == has.entries:
						has.seals++
					case f.Kind == frameEntries || f.Kind == frameSeal:
						t.Errorf("follower %d holds %d entries and %d seals and got %+v", i, has.entries, has.seals, f)
					}
				}
			}()
		}

		pass(time.Second)
		before := views.Load()
		for range batches {
			o.grow(2)
			pass(time.Second)
			o.seal()
			pass(time.Second)
		}

		if n := views.Load() - before; n < 2*batches || n > followers*batches/2 {
			t.Errorf("the ledger was read %d times for %d changes and %d followers", n, 2*batches, followers)
		}

		for i, has := range held {
			if has.entries != o.m.Size() || has.seals != batches {
				t.Errorf("follower %d holds %d entries and %d seals", i, has.entries, has.seals)
			}
		}
	})
}

// TestWhatFailsIsNotShared checks that streams share frames, but no errors and no refusals.
func TestWhatFailsIsNotShared(t *testing.T) {
	const followers = 20
	open := func(t *testing.T, o *origin, view func() (*fsm.View, error), from int64) (frames <-chan uint8, failed func() int) {
		cfg := o.serverConfig()
		if view != nil {
			cfg.Read = lends(view)
		}

		srv := newServer(cfg)
		kinds, ended := make(chan uint8, 100*followers), atomic.Int64{}
		for range followers {
			near, done := asked(srv, from, 0)
			go func() {
				defer ended.Add(1)
				for {
					f, err := readFrame(near)
					if err != nil {
						return
					}
					kinds <- f.Kind
				}
			}()
			t.Cleanup(func() { _ = near.Close(); <-done })
		}

		return kinds, func() int { return int(ended.Load()) }
	}

	t.Run("a read", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			o := newOrigin(t, openFed(), "a").grow(3)
			var fail atomic.Int64
			_, ended := open(t, o, func() (*fsm.View, error) {
				if fail.Add(-1) == 0 {
					<-time.After(time.Millisecond) // the others wait meanwhile
					return nil, errors.New("a read failed, once")
				}
				return o.m.View()
			}, 0)

			pass(time.Second)
			fail.Store(1)
			o.grow(1)
			pass(time.Second)
			if n := ended(); fail.Load() > 0 || n > 1 {
				t.Errorf("a read that failed once ended %d streams", n)
			}
		})
	})

	t.Run("a refusal", func(t *testing.T) { // run it with the race detector
		synctest.Test(t, func(t *testing.T) {
			kinds, _ := open(t, newOrigin(t, openFed(), "a").grow(3), nil, 100)
			for range followers {
				if kind := <-kinds; kind != frameRefusal {
					t.Errorf("a follower that has more got a frame of kind %d", kind)
				}
			}
		})
	})
}
