package follow

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"
)

// TestBuildNextFrame_OrdersEntriesAndCheckpoints reads a ledger with checkpoints frame by frame.
func TestBuildNextFrame_OrdersEntriesAndCheckpoints(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(9).seal().grow(600).seal().grow(5)
	v, err := o.machine.View()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = v.Close() }()

	all := o.entries()
	pos := streamPosition{remaining: 1 << 30}
	var checkpoints []int64
	frames := 0
	for {
		before := pos.nextEntry
		f, err := buildNextFrame(v, 3*time.Second, &pos)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.check(); err != nil {
			t.Fatal(err)
		}
		if f.Size != 615 || f.CheckpointCount != 2 || f.AgeMillis != 3000 || f.TimeMillis != v.LogTimeMillis() {
			t.Fatalf("the server says of itself %+v", f)
		}
		if f.Kind == frameHeartbeat {
			break
		}
		if f.Kind == frameDocument {
			continue
		}

		frames++
		if f.Kind == frameCheckpoint {
			checkpoints = append(checkpoints, before)
			continue
		}
		if entryBytes(f.Entries) > frameEntriesBytes {
			t.Fatalf("a frame of %d bytes", entryBytes(f.Entries))
		}
		if f.First != before || !slices.EqualFunc(f.Entries, all[before:pos.nextEntry], bytes.Equal) {
			t.Fatalf("frame from %d, want %d", f.First, before)
		}
	}

	if pos.nextEntry != 615 || !slices.Equal(checkpoints, []int64{10, 610}) || frames < 6 {
		t.Fatalf("ended at %d after %d frames, seals at %v", pos.nextEntry, frames, checkpoints)
	}
}

func TestBuildNextFrame_StartsAtRequestedPosition(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(9).seal().grow(5)
	held, other := o.fed.Document.Digest(), [32]byte{1}
	for _, c := range []struct {
		name  string
		pos   streamPosition
		kind  uint8
		first int64
		count int
		code  string
	}{
		{"from the start up to the seal", streamPosition{remaining: 100, documentOffset: 1 << 20}, frameEntries, 0, 10, ""},
		{"the document of the first entry", streamPosition{remaining: 100}, frameDocument, 0, 0, ""},
		{"a document that the follower has", streamPosition{remaining: 100, followerDocument: held[:]}, frameEntries, 0, 10, ""},
		{"another document than the follower has", streamPosition{remaining: 100, followerDocument: other[:]}, frameDocument, 0, 0, ""},
		{"no more than asked", streamPosition{remaining: 4, documentOffset: 1 << 20}, frameEntries, 0, 4, ""},
		{"nothing left", streamPosition{documentOffset: 1 << 20}, frameHeartbeat, 0, 0, ""},
		{"the seal that is due", streamPosition{nextEntry: 10, remaining: 100}, frameCheckpoint, 0, 0, ""},
		{"the seal that is due after the last entry wanted", streamPosition{nextEntry: 10}, frameCheckpoint, 0, 0, ""},
		{"after the seal", streamPosition{nextEntry: 10, remaining: 100, checkpointSizeMin: 11}, frameEntries, 10, 5, ""},
		{"a seal that was passed", streamPosition{nextEntry: 11, remaining: 100, checkpointSizeMin: 11}, frameEntries, 11, 4, ""},
		{"at the end", streamPosition{nextEntry: 15, remaining: 100, checkpointSizeMin: 15}, frameHeartbeat, 0, 0, ""},
		{"beyond the end", streamPosition{nextEntry: 16, remaining: 100, checkpointSizeMin: 16}, frameHeartbeat, 0, 0, refusedBeyond},
		{
			"a seal beyond the end",
			streamPosition{nextEntry: 15, nextCheckpoint: 2, remaining: 100, started: true},
			frameHeartbeat, 0, 0,
			refusedBeyond,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			v, err := o.machine.View()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = v.Close() }()

			f, err := buildNextFrame(v, 0, &c.pos)
			var no *refusalError
			errors.As(err, &no)
			if (no != nil) != (c.code != "") || no != nil && no.code != c.code || no == nil && err != nil {
				t.Fatalf("got %v, want code %q", err, c.code)
			}
			if f.Kind != c.kind || f.First != c.first || len(f.Entries) != c.count || f.Size != 15 || f.CheckpointCount != 1 {
				t.Fatalf("got %d entries from %d in a frame of kind %d, of %d and %d",
					len(f.Entries), f.First, f.Kind, f.Size, f.CheckpointCount)
			}
			if c.code == "" && len(f.Root) != 32 {
				t.Fatal("the first frame has no root")
			}
			if f, err := buildNextFrame(v, 0, &c.pos); c.code == "" && (err != nil || f.Root != nil) {
				t.Fatalf("the second frame has the root %x: %v", f.Root, err)
			}
		})
	}
}
