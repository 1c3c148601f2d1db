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

// TestSender_BatchesEntriesUnderLoad lets regions commit single entries, with votes between them. Followers must get
// entries at once after a pause or with a checkpoint. Otherwise, entries are sent together, and a small number of them
// waits longer.
func TestSender_BatchesEntriesUnderLoad(t *testing.T) {
	for name, c := range map[string]batchingCase{
		"read replicas": {
			interval:  7 * time.Millisecond,
			entries:   100,
			delayMax:  frameInterval,
			framesMin: 12,
			framesMax: 20,
		},
		"to another region, one now and then": {
			foreign:   true,
			interval:  170 * time.Millisecond,
			entries:   30,
			delayMax:  foreignFrameInterval,
			framesMin: 6,
			framesMax: 7,
		},
		"to another region, many": {
			foreign:   true,
			interval:  7 * time.Millisecond,
			entries:   400,
			delayMax:  foreignBacklogMax * 7 * time.Millisecond,
			framesMin: 4,
			framesMax: 5,
		},
		"to another region, very many": {
			foreign:   true,
			interval:  370 * time.Microsecond,
			entries:   1300,
			delayMax:  frameInterval,
			framesMin: 10,
			framesMax: 12,
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, c.run) })
	}
}

// batchingCase is a steady rate of commits, and the limits for the frames that a follower must get from it.
type batchingCase struct {
	foreign              bool
	interval             time.Duration // rarely at the moment when a frame is sent
	entries              int
	delayMax             time.Duration // maximum delay
	framesMin, framesMax int
}

func (c batchingCase) run(t *testing.T) {
	const pause = 2 * foreignFrameInterval
	o := newOrigin(t, openFed(), "a")
	cfg := o.serverConfig()
	if c.foreign {
		cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: discardLogger()}) // has no peers
	}
	srv := newServer(cfg)
	near, done := openTestStream(srv, 0, 0)
	held := int64(len(mustReadFrame(t, near, frameEntries).Entries))

	committed := make([]time.Time, held+int64(c.entries)) // time of each entry's commit, before the feed announces it
	var sealed time.Time
	go func() {
		<-time.After(pause)
		for range c.entries {
			committed[o.machine.Size()] = time.Now()
			o.grow(1)
			o.feed.Advance(o.machine.Size(), false) // as after a vote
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
		if f.Kind == frameCheckpoint {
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
	if frames < c.framesMin || frames > c.framesMax || latest > c.delayMax {
		t.Errorf("%d frames, the latest %v after its first entry; want %d to %d, within %v",
			frames, latest, c.framesMin, c.framesMax, c.delayMax)
	}
	_ = near.Close()
	<-done
}

// TestSender_SharesFramesBetweenFollowers lets many followers wait for the same entries.
func TestSender_SharesFramesBetweenFollowers(t *testing.T) {
	const followers, batches = 20, 10
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(t, openFed(), "a").grow(3)
		cfg := o.serverConfig()
		var views atomic.Int64
		cfg.Read = readFunc(func() (*fsm.View, error) { views.Add(1); return o.machine.View() })
		srv := newServer(cfg)
		var held [followers]struct{ entries, checkpoints int64 }
		for i := range followers {
			near, done := openTestStream(srv, int64(i%2), 0) // half of them have the first entry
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
					case f.Kind == frameCheckpoint && f.Checkpoint.Number == has.checkpoints && f.Checkpoint.Size == has.entries:
						has.checkpoints++
					case f.Kind == frameEntries || f.Kind == frameCheckpoint:
						t.Errorf("follower %d holds %d entries and %d seals and got %+v", i, has.entries, has.checkpoints, f)
					}
				}
			}()
		}

		advanceClock(time.Second)
		before := views.Load()
		for range batches {
			o.grow(2)
			advanceClock(time.Second)
			o.seal()
			advanceClock(time.Second)
		}

		if n := views.Load() - before; n < 2*batches || n > followers*batches/2 {
			t.Errorf("the ledger was read %d times for %d changes and %d followers", n, 2*batches, followers)
		}

		for i, has := range held {
			if has.entries != o.machine.Size() || has.checkpoints != batches {
				t.Errorf("follower %d holds %d entries and %d seals", i, has.entries, has.checkpoints)
			}
		}
	})
}

// TestSender_DoesNotShareErrorsOrRefusals checks that streams share frames, but no errors and no refusals.
func TestSender_DoesNotShareErrorsOrRefusals(t *testing.T) {
	const followers = 20
	open := func(t *testing.T, o *origin, view func() (*fsm.View, error), from int64) (frames <-chan uint8, failed func() int) {
		cfg := o.serverConfig()
		if view != nil {
			cfg.Read = readFunc(view)
		}

		srv := newServer(cfg)
		kinds, ended := make(chan uint8, 100*followers), atomic.Int64{}
		for range followers {
			near, done := openTestStream(srv, from, 0)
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
				return o.machine.View()
			}, 0)

			advanceClock(time.Second)
			fail.Store(1)
			o.grow(1)
			advanceClock(time.Second)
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
