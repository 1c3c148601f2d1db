package follow

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/metricstest"
)

func openFed() *fsmtest.Federation { return fsmtest.New(2, 3, fsmtest.OpenRegistration) }

// TestFramesComeInOrder reads a ledger with seals frame by frame.
func TestFramesComeInOrder(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(9).seal().grow(600).seal().grow(5)
	v, err := o.m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = v.Close() }()

	all := o.entries()
	pos := streamPosition{remaining: 1 << 30}
	var seals []int64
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
		if f.Size != 615 || f.Seals != 2 || f.AgeMillis != 3000 || f.TimeMillis != v.LogTimeMillis() {
			t.Fatalf("the server says of itself %+v", f)
		}
		if f.Kind == frameHeartbeat {
			break
		}
		if f.Kind == frameDocument {
			continue
		}

		frames++
		if f.Kind == frameSeal {
			seals = append(seals, before)
			continue
		}
		if entryBytes(f.Entries) > frameEntriesBytes {
			t.Fatalf("a frame of %d bytes", entryBytes(f.Entries))
		}
		if f.First != before || !slices.EqualFunc(f.Entries, all[before:pos.nextEntry], bytes.Equal) {
			t.Fatalf("frame from %d, want %d", f.First, before)
		}
	}

	if pos.nextEntry != 615 || !slices.Equal(seals, []int64{10, 610}) || frames < 6 {
		t.Fatalf("ended at %d after %d frames, seals at %v", pos.nextEntry, frames, seals)
	}
}

func TestAStreamContinuesWhereItIsAsked(t *testing.T) {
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
		{"a document that the follower has", streamPosition{remaining: 100, heldDigest: held[:]}, frameEntries, 0, 10, ""},
		{"another document than the follower has", streamPosition{remaining: 100, heldDigest: other[:]}, frameDocument, 0, 0, ""},
		{"no more than asked", streamPosition{remaining: 4, documentOffset: 1 << 20}, frameEntries, 0, 4, ""},
		{"nothing left", streamPosition{documentOffset: 1 << 20}, frameHeartbeat, 0, 0, ""},
		{"the seal that is due", streamPosition{nextEntry: 10, remaining: 100}, frameSeal, 0, 0, ""},
		{"the seal that is due after the last entry wanted", streamPosition{nextEntry: 10}, frameSeal, 0, 0, ""},
		{"after the seal", streamPosition{nextEntry: 10, remaining: 100, sealsFrom: 11}, frameEntries, 10, 5, ""},
		{"a seal that was passed", streamPosition{nextEntry: 11, remaining: 100, sealsFrom: 11}, frameEntries, 11, 4, ""},
		{"at the end", streamPosition{nextEntry: 15, remaining: 100, sealsFrom: 15}, frameHeartbeat, 0, 0, ""},
		{"beyond the end", streamPosition{nextEntry: 16, remaining: 100, sealsFrom: 16}, frameHeartbeat, 0, 0, refusedBeyond},
		{
			"a seal beyond the end",
			streamPosition{nextEntry: 15, nextSeal: 2, remaining: 100, started: true},
			frameHeartbeat, 0, 0,
			refusedBeyond,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			v, err := o.m.View()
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
			if f.Kind != c.kind || f.First != c.first || len(f.Entries) != c.count || f.Size != 15 || f.Seals != 1 {
				t.Fatalf("got %d entries from %d in a frame of kind %d, of %d and %d",
					len(f.Entries), f.First, f.Kind, f.Size, f.Seals)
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

// asked opens a stream to a server. It returns the client's end and the result of handle.
func asked(srv *Server, from, entriesMax int64) (*pipe, chan error) {
	near, far := newPipe()
	done := make(chan error, 1)
	go func() {
		err := srv.handleStream(context.Background(), "follower", far)
		_ = far.Close()
		done <- err
	}()

	if entriesMax >= 0 {
		_ = writeRequest(near, &requestBody{Region: "a", From: from, SealsFrom: from, EntriesMax: entriesMax})
	}
	return near, done
}

func want(t *testing.T, r io.Reader, kind uint8) *frame {
	t.Helper()
	f, err := readFrame(r)
	for err == nil && f.Kind == frameDocument && kind != frameDocument {
		f, err = readFrame(r)
	}
	if err != nil || f.Kind != kind {
		t.Fatalf("got %+v, %v; want a frame of kind %d", f, err, kind)
	}
	return f
}

func TestServerPushesAtOnceAndBeatsWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(t, openFed(), "a").grow(3)
		s, done := asked(o.server(), 0, 0)
		if f := want(t, s, frameEntries); len(f.Entries) != 4 {
			t.Fatalf("%d entries", len(f.Entries))
		}
		if f := want(t, s, frameHeartbeat); f.Size != 4 {
			t.Fatalf("a heartbeat with size %d", f.Size)
		}

		began := time.Now()
		for range 3 {
			want(t, s, frameHeartbeat)
		}

		if d := time.Since(began); d != 15*time.Second {
			t.Fatalf("three heartbeats took %v", d)
		}

		synctest.Wait()
		began = time.Now()
		o.grow(1)
		want(t, s, frameEntries)
		o.seal()
		want(t, s, frameSeal)
		if d := time.Since(began); d != 0 {
			t.Fatalf("an entry and a seal were pushed after %v, that is not at once", d)
		}

		want(t, s, frameHeartbeat)
		if d := time.Since(began); d != 5*time.Second {
			t.Fatalf("the heartbeat after them came after %v", d)
		}

		_ = s.Reset()
		if err := <-done; !errors.Is(err, errDisconnected) {
			t.Fatalf("the stream of a follower that left ended with %v", err)
		}
		if d := time.Since(began); d != 5*time.Second {
			t.Fatalf("that the follower disconnected was seen after %v", d)
		}
	})
}

func TestServerEndsAStreamWithAMaximum(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(9).seal().grow(5)
	for _, c := range []struct{ max, entries, seals int64 }{{4, 4, 0}, {10, 10, 1}, {12, 12, 1}, {500, 15, 1}} {
		s, done := asked(o.server(), 0, c.max)
		var entries, seals int64
		for {
			f, err := readFrame(s)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}

			entries += int64(len(f.Entries))
			if f.Kind == frameSeal {
				seals++
			}
		}

		if err := <-done; err != nil || entries != c.entries || seals != c.seals {
			t.Fatalf("at most %d: got %d entries and %d seals, %v", c.max, entries, seals, err)
		}
	}
}

func TestServerRefusesRequests(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(3)
	body := func(b requestBody) []byte {
		out, err := p2p.Marshal(&b)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}

	good := body(requestBody{Region: "a"})
	for _, c := range []struct {
		name   string
		req    request
		code   string
		detail string
	}{
		{
			"unknown version",
			request{2, []byte{0xa1, 0x18, 0x63, 0x01}},
			refusedVersion,
			"supports request version 1, not 2",
		},
		{"other region", request{1, body(requestBody{Region: "b"})}, refusedRegion, `region "a", not of "b"`},
		{"negative", request{1, body(requestBody{Region: "a", From: -1})}, refusedMalformed, "not a valid index"},
		{
			"seals before the entries",
			request{1, body(requestBody{Region: "a", From: 3, SealsFrom: 2})},
			refusedMalformed, "checkpoints of at least 2",
		},
		{
			"huge seals",
			request{1, body(requestBody{Region: "a", SealsFrom: 1 << 60})},
			refusedMalformed,
			"not a valid index",
		},
		{
			"beyond",
			request{1, body(requestBody{Region: "a", From: 5, SealsFrom: 5})},
			refusedBeyond,
			"has 4 entries and 0 checkpoints",
		},
		{
			"an invalid digest",
			request{1, body(requestBody{Region: "a", DocumentDigest: make([]byte, 31)})},
			refusedMalformed,
			"digest length 31",
		},
		{"no region", request{1, body(requestBody{})}, refusedMalformed, "region name must be"},
		{
			"long region",
			request{1, body(requestBody{Region: strings.Repeat("a", 64)})},
			refusedMalformed,
			"region name must be",
		},
		{"not the body", request{1, []byte{0x01}}, refusedMalformed, "body"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, done := asked(o.server(), 0, -1)
			if err := p2p.WriteMessage(s, requestBytesMax, &c.req); err != nil {
				t.Fatal(err)
			}

			f := want(t, s, frameRefusal)
			if f.Code != c.code || !strings.Contains(f.Detail, c.detail) {
				t.Fatalf("refused with %q: %q", f.Code, f.Detail)
			}
			if c.code == refusedBeyond && f.Size != 4 {
				t.Fatalf("the refusal says size %d", f.Size)
			}
			if _, err := readFrame(s); !errors.Is(err, io.EOF) {
				t.Fatalf("after the refusal: %v", err)
			}
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		})
	}

	s, done := asked(o.server(), 0, -1)
	if err := p2p.WriteMessage(s, requestBytesMax, &request{1, good}); err != nil {
		t.Fatal(err)
	}

	want(t, s, frameEntries)
	_ = s.Reset()
	<-done
}

func TestServerCutsOffWhoAbusesIt(t *testing.T) {
	for _, c := range []struct {
		name  string
		abuse func(t *testing.T, s *pipe)
		want  error
		after time.Duration
	}{
		{"reads nothing", func(t *testing.T, s *pipe) {
			_ = writeRequest(s, &requestBody{Region: "a"})
		}, errSlowReader, 10 * time.Second},
		{"reads slowly", func(t *testing.T, s *pipe) { // one byte a second is too slow
			_ = writeRequest(s, &requestBody{Region: "a"})
			for {
				if _, err := s.Read(make([]byte, 1)); err != nil {
					return
				}
				<-time.After(time.Second)
			}
		}, errSlowReader, 10 * time.Second},
		{"asks nothing", func(*testing.T, *pipe) {}, errSlowRequest, 5 * time.Second},
		{"asks slowly", func(t *testing.T, s *pipe) {
			for _, b := range []byte{0, 0, 0, 90, 1, 0xa2} {
				_, _ = s.Write([]byte{b})
				<-time.After(2 * time.Second)
			}
		}, errSlowRequest, 5 * time.Second},
		{"asks too much", func(t *testing.T, s *pipe) {
			_, _ = s.Write([]byte{0, 0, 4, 1})
		}, p2p.ErrFrameTooLong, 0},
		{"asks nonsense", func(t *testing.T, s *pipe) {
			_, _ = s.Write([]byte{0, 0, 0, 3, 1, 0xff, 0xff})
		}, p2p.ErrFrameMalformed, 0},
		{"keeps talking", func(t *testing.T, s *pipe) {
			_ = writeRequest(s, &requestBody{Region: "a"})
			_, _ = s.Write([]byte{1})
		}, errExtraData, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := newOrigin(t, openFed(), "a").grow(100).server()
				s, done := asked(srv, 0, -1)
				began := time.Now()
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					c.abuse(t, s)
				}()
				if err := <-done; !errors.Is(err, c.want) {
					t.Fatalf("got %v, want %v", err, c.want)
				}
				if d := time.Since(began); d != c.after {
					t.Fatalf("cut off after %v, want %v", d, c.after)
				}

				_ = s.Reset()
				<-ended
				reason := map[error]string{errSlowReader: "slow"}[c.want]
				if reason == "" {
					reason = refusedMalformed
				}
				if n := metricstest.Count(t, srv.metrics.ended.WithLabelValues(reason)); n != 1 {
					t.Fatalf("%v streams were counted as %s", n, reason)
				}
			})
		})
	}
}

func TestServerGoesOnWithAnotherMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(t, openFed(), "a").grow(3)
		cfg := o.serverConfig()
		ahead := newOrigin(t, openFed(), "a").grow(3).grow(2)
		behind := newOrigin(t, openFed(), "a")
		view := o.m.View
		cfg.Read = lends(func() (*fsm.View, error) { return view() })
		srv := newServer(cfg)
		s, done := asked(srv, 0, 0)
		want(t, s, frameEntries)
		want(t, s, frameHeartbeat)
		synctest.Wait()
		view = ahead.m.View
		o.feed.Advance(6, false)
		if f := want(t, s, frameEntries); f.First != 4 || len(f.Entries) != 2 || o.feed.Size() != 6 {
			t.Fatalf("%d entries from %d", len(f.Entries), f.First)
		}

		synctest.Wait()
		view = behind.m.View // a restored backup
		o.feed.Advance(1, true)
		if f := want(t, s, frameRefusal); f.Code != refusedBeyond || f.Size != 1 {
			t.Fatalf("refused with %q and size %d", f.Code, f.Size)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

func TestFeedWakesEveryone(t *testing.T) {
	f := NewFeed(3)
	a, b := f.Changed(), f.Changed()
	select {
	case <-a:
		t.Fatal("woken by nothing")
	default:
	}

	f.Advance(3, true)
	<-a
	<-b
	if f.Size() != 3 || f.Changed() == a {
		t.Fatal("the feed did not move on")
	}
}

// TestStirChangesNoSize checks that Stir wakes waiting goroutines and does not change the size.
func TestStirChangesNoSize(t *testing.T) {
	f := NewFeed(3)
	changed := f.Changed()
	f.Certified()
	select {
	case <-changed:
	default:
		t.Error("nobody was woken")
	}

	if f.Size() != 3 {
		t.Errorf("the size is %d", f.Size())
	}
}
